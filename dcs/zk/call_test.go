package zk_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/test/storetest"
)

var requireOnly = storetest.RequireOnly

func open(t *testing.T, cfg zk.Config) *zk.Store {
	t.Helper()
	s, err := zk.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// clientErrors lists every error that the client can return, with the dcs error expected for a
// write.
func clientErrors() []struct{ cause, class error } {
	return []struct{ cause, class error }{
		{client.ErrNoNode, dcs.ErrConflict},
		{client.ErrNodeExists, dcs.ErrConflict},
		{client.ErrBadVersion, dcs.ErrConflict},
		{client.ErrNotEmpty, dcs.ErrUnavailable},
		{client.ErrNoChildrenForEphemerals, dcs.ErrUnavailable},
		{client.ErrSessionExpired, dcs.ErrSessionLost},
		{client.ErrSessionMoved, dcs.ErrUnavailable},
		{client.ErrNoAuth, dcs.ErrDenied},
		{client.ErrAuthFailed, dcs.ErrDenied},
		{client.ErrInvalidACL, dcs.ErrInvalid},
		{client.ErrInvalidPath, dcs.ErrInvalid},
		{client.ErrInvalidFlags, dcs.ErrInvalid},
		{client.ErrBadArguments, dcs.ErrInvalid},
		{client.ErrNoServer, dcs.ErrUnavailable},
		{fmt.Errorf("creating: %w", client.ErrInvalidFlags), dcs.ErrInvalid},
		// Unknown outcomes.
		{client.ErrConnectionClosed, dcs.ErrAmbiguous},
		{client.ErrClosing, dcs.ErrAmbiguous},
		{client.ErrUnknown, dcs.ErrAmbiguous},
		{client.ErrAPIError, dcs.ErrAmbiguous},
		{client.ErrNothing, dcs.ErrAmbiguous},
		{client.ErrReconfigDisabled, dcs.ErrAmbiguous},
		{client.ErrShortBuffer, dcs.ErrAmbiguous},
		{client.ErrUnhandledFieldType, dcs.ErrAmbiguous},
		{client.ErrPtrExpected, dcs.ErrAmbiguous},
		{client.ErrDeadlock, dcs.ErrAmbiguous},
		{client.ErrNotLocked, dcs.ErrAmbiguous},
		{&net.OpError{Op: "write", Err: errors.New("broken pipe")}, dcs.ErrAmbiguous},
		{io.EOF, dcs.ErrAmbiguous},
		{context.DeadlineExceeded, dcs.ErrAmbiguous},
		{errors.New("unknown error: -7"), dcs.ErrAmbiguous},
		{errors.New("anything else"), dcs.ErrAmbiguous},
	}
}

func TestClientErrorClassification(t *testing.T) {
	t.Parallel()
	for _, tc := range clientErrors() {
		require.Equal(t, tc.class, zk.Classify(tc.cause), "%v", tc.cause)
	}
}

// TestEveryClientErrorIsClassified scans the client's source for errors, so that an error added in
// a later version must be classified.
func TestEveryClientErrorIsClassified(t *testing.T) {
	t.Parallel()
	dir, err := exec.Command("go", "list", "-f", "{{.Dir}}", "github.com/go-zookeeper/zk").Output()
	require.NoError(t, err)
	files, err := filepath.Glob(filepath.Join(strings.TrimSpace(string(dir)), "*.go"))
	require.NoError(t, err)
	tested := map[string]bool{}
	for _, tc := range clientErrors() {
		tested[tc.cause.Error()] = true
	}
	declared := regexp.MustCompile(`(?m)^\s*(?:var )?(Err\w+)\s*= errors\.New\("([^"]+)"\)`)
	found := 0
	for _, file := range files {
		source, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, match := range declared.FindAllStringSubmatch(string(source), -1) {
			found++
			require.True(t, tested[match[2]], "the classification of %s is not tested", match[1])
		}
	}
	require.Greater(t, found, 20)
}

// TestServerErrorClassification verifies how each server error code is reported for a write and for
// a read.
func TestServerErrorClassification(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name  string
		code  int32
		write error
	}{
		{"not empty", -111, dcs.ErrUnavailable},
		{"no children for ephemerals", -108, dcs.ErrUnavailable},
		{"session expired", sessionExpired, dcs.ErrUnavailable}, // the connection's own session, which holds no keys
		{"session moved", -118, dcs.ErrUnavailable},
		{"no auth", -102, dcs.ErrDenied},
		{"auth failed", -115, dcs.ErrDenied},
		{"not read-only", -119, dcs.ErrUnavailable},
		{"ephemeral on local session", -120, dcs.ErrUnavailable},
		{"session closed, sasl required", -124, dcs.ErrDenied},
		{"quota exceeded", -125, dcs.ErrUnavailable},
		{"throttled", -127, dcs.ErrUnavailable},
		{"invalid acl", -114, dcs.ErrInvalid},
		{"bad arguments", -8, dcs.ErrInvalid},
		// Unknown outcomes.
		{"system error", -1, dcs.ErrAmbiguous},
		{"runtime inconsistency", -2, dcs.ErrAmbiguous},
		{"data inconsistency", -3, dcs.ErrAmbiguous},
		{"connection loss", -4, dcs.ErrAmbiguous},
		{"marshalling error", -5, dcs.ErrAmbiguous},
		{"unimplemented", -6, dcs.ErrAmbiguous},
		{"operation timeout", -7, dcs.ErrAmbiguous},
		{"invalid state", -9, dcs.ErrAmbiguous},
		{"quorum lost", -13, dcs.ErrAmbiguous},
		{"api error", -100, dcs.ErrAmbiguous},
		{"invalid callback", -113, dcs.ErrAmbiguous},
		{"closing", -116, dcs.ErrAmbiguous},
		{"nothing", -117, dcs.ErrAmbiguous},
		{"request timeout", -122, dcs.ErrAmbiguous},
		{"reconfig disabled", -123, dcs.ErrAmbiguous},
		{"from a later version", -199, dcs.ErrAmbiguous},
		{"connection closed without a response", hangUp, dcs.ErrAmbiguous},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f := &fakeServer{answer: only(opMulti, tc.code)}
			s := open(t, zk.Config{Servers: []string{startFake(t, f)}})
			storetest.RequireClass(t, s, tc.write, f.multis.Load)
		})
	}
}

// TestFailedReadWritesNothing verifies that the transaction is not sent if the preceding read
// fails.
func TestFailedReadWritesNothing(t *testing.T) {
	t.Parallel()
	for code, want := range map[int32]error{hangUp: dcs.ErrUnavailable, -7: dcs.ErrUnavailable, -102: dcs.ErrDenied} {
		f := &fakeServer{answer: only(opExists, code)}
		s := open(t, zk.Config{Servers: []string{startFake(t, f)}})
		_, err := dcs.Put(t.Context(), s, "/a/k", nil)
		requireOnly(t, err, want)
		require.Zero(t, f.multis.Load())
	}
}

// TestCommitRetryLimit makes every attempt conflict with a concurrent write.
func TestCommitRetryLimit(t *testing.T) {
	t.Parallel()
	f := &fakeServer{answer: only(opMulti, noNode)}
	s := open(t, zk.Config{Servers: []string{startFake(t, f)}})
	_, err := dcs.Put(t.Context(), s, "/a/k", nil)
	requireOnly(t, err, dcs.ErrUnavailable)
	require.ErrorContains(t, err, "concurrent writes")
	require.EqualValues(t, zk.MaxAttempts, f.multis.Load())

	ctx, cancel := context.WithCancel(t.Context())
	var asked atomic.Int64
	f = &fakeServer{answer: func(op int32, body []byte) int32 {
		if op == opMulti && asked.Add(1) == 3 {
			cancel()
		}
		return only(opMulti, noNode)(op, body)
	}}
	s = open(t, zk.Config{Servers: []string{startFake(t, f)}})
	_, err = dcs.Put(ctx, s, "/a/k", nil)
	require.ErrorIs(t, err, context.Canceled)
	require.LessOrEqual(t, f.multis.Load(), int64(3), "nothing may be sent after cancellation")
}

// TestUnreachableServer verifies that a write that never reached the client is reported as
// definitely not applied.
func TestUnreachableServer(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, silent.Close()) })

	for name, address := range map[string]string{
		"silent": silent.Addr().String(), "refusing": "127.0.0.1:1", "unknown": "no-such-host.invalid:1",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := open(t, zk.Config{Servers: []string{address}}.WithLookup(func(context.Context, string) ([]string, error) {
				return nil, errors.New("no such host")
			}))
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			_, err := dcs.Put(ctx, s, "/k", nil)
			requireOnly(t, err, dcs.ErrUnavailable)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.ErrorContains(t, err, "not connected to ZooKeeper")
			_, err = s.NewSession(ctx, time.Second)
			requireOnly(t, err, dcs.ErrUnavailable)

			ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
			defer cancel()
			_, err = s.Get(ctx, "/k")
			requireOnly(t, err, nil)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			_, err = s.NewSession(ctx, time.Second)
			requireOnly(t, err, dcs.ErrUnavailable)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
	}
}

// TestCloseInterruptsConnecting verifies that Close interrupts calls that are waiting for a
// connection.
func TestCloseInterruptsConnecting(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, silent.Close()) }()
	s := open(t, zk.Config{Servers: []string{silent.Addr().String()}})
	result := make(chan error, 2)
	go func() {
		_, err := dcs.Put(t.Context(), s, "/k", nil)
		result <- err
	}()
	go func() {
		_, err := s.NewSession(t.Context(), time.Minute)
		result <- err
	}()
	for range 2 { // wait until both calls have started
		conn, err := silent.Accept()
		require.NoError(t, err)
		defer func() { require.NoError(t, conn.Close()) }()
	}
	require.NoError(t, s.Close())
	requireOnly(t, <-result, dcs.ErrClosed)
	requireOnly(t, <-result, dcs.ErrClosed)
}

// TestCredentialsComeFirst verifies that credentials precede all requests. An earlier request would
// be rejected or, worse, create a world-writable znode.
func TestCredentialsComeFirst(t *testing.T) {
	t.Parallel()
	f := &fakeServer{}
	s := open(t, zk.Config{Servers: []string{startFake(t, f)}, Username: "u", Password: "p"})
	_, err := dcs.Put(t.Context(), s, "/k", nil)
	require.NoError(t, err)
	require.EqualValues(t, opAuth, f.ops()[0])
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	before := len(f.ops())
	require.NoError(t, session.Renew(t.Context()))
	require.Equal(t, []int32{opAuth, opMulti}, f.ops()[before:], "the new connection must authenticate first too")
}

func TestOpenRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		cfg      zk.Config
		wantText string
	}{
		{zk.Config{}, "at least one server"},
		{zk.Config{Servers: []string{""}}, "expected host:port"},
		{zk.Config{Servers: []string{"a:0"}}, "expected host:port"},
		{zk.Config{Servers: []string{"a:b"}}, "expected host:port"},
		{zk.Config{Servers: []string{"a:1:2"}}, "expected host:port"},
		{zk.Config{Servers: []string{"a"}, Chroot: "pghad"}, "does not start with a slash"},
		{zk.Config{Servers: []string{"a"}, Chroot: "/pghad/"}, "ends with a slash"},
		{zk.Config{Servers: []string{"a"}, Chroot: "/zookeeper/x"}, "ZooKeeper's own"},
		{zk.Config{Servers: []string{"a"}, Chroot: "/😀"}, "does not allow in a path"},
		{zk.Config{Servers: []string{"a"}, Username: "u"}, "must be set together"},
		{zk.Config{Servers: []string{"a"}, Username: "u:v", Password: "p"}, "must not contain a colon"},
		{zk.Config{Servers: []string{"a"}, DialTimeout: -1}, "negative"},
	} {
		_, err := zk.Open(t.Context(), tc.cfg)
		require.ErrorIs(t, err, dcs.ErrInvalid)
		require.ErrorContains(t, err, tc.wantText)
	}
	for _, server := range []string{"a", "a:1", "::1", "[::1]", "[::1]:2", "127.0.0.1"} {
		s, err := zk.Open(t.Context(), zk.Config{Servers: []string{server}, Chroot: "/", TLS: &tls.Config{MinVersion: tls.VersionTLS12}})
		require.NoError(t, err, server)
		require.NoError(t, s.Close())
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := zk.Open(ctx, zk.Config{Servers: []string{"a"}})
	require.ErrorIs(t, err, context.Canceled)
}

func TestInterruptedCall(t *testing.T) {
	t.Parallel()
	storetest.Interrupted(t, func(t *testing.T, received chan<- struct{}) (dcs.Store, func()) {
		t.Helper()
		f := &fakeServer{answer: func(op int32, body []byte) int32 {
			if op == opMulti {
				close(received)
				return noReply
			}
			return only(opMulti, 0)(op, body)
		}}
		return open(t, zk.Config{Servers: []string{startFake(t, f)}}), f.stop
	})
}
