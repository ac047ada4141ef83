package etcd_test

import (
	"context"
	"crypto/tls"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/test/storetest"
	"github.com/pghad/pghad/internal/test/testbed"
)

// fakeServer is an etcd gRPC server that returns the same response to every call and counts the
// calls.
type fakeServer struct {
	pb.UnimplementedKVServer
	pb.UnimplementedLeaseServer
	pb.UnimplementedWatchServer
	pb.UnimplementedMaintenanceServer
	calls  atomic.Int64
	answer func(ctx context.Context) error
	// header returns the header of each response, including the Raft term. If it is nil, the header
	// is empty.
	header func() *pb.ResponseHeader
	// follow serves the nth watch after its request has been received.
	follow func(n int64, stream pb.Watch_WatchServer) error
	// Number of watches and connections.
	watched, connected atomic.Int64
	// status is the response to Status. If it is nil, permission is denied.
	status *pb.StatusResponse
	// elections is added to the Raft term in status.
	elections atomic.Uint64
}

func (f *fakeServer) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	if f.status == nil {
		return nil, rpctypes.ErrGRPCPermissionDenied
	}
	status := proto.CloneOf(f.status)
	status.RaftTerm += f.elections.Load()
	return status, nil
}

func (f *fakeServer) HandleConn(_ context.Context, event stats.ConnStats) {
	if _, begins := event.(*stats.ConnBegin); begins {
		f.connected.Add(1)
	}
}

func (f *fakeServer) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (f *fakeServer) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }
func (f *fakeServer) HandleRPC(context.Context, stats.RPCStats)                       {}

func (f *fakeServer) head() *pb.ResponseHeader {
	if f.header == nil {
		return &pb.ResponseHeader{}
	}
	return f.header()
}

func (f *fakeServer) count(ctx context.Context) error {
	f.calls.Add(1)
	return f.answer(ctx)
}

func (f *fakeServer) Range(ctx context.Context, _ *pb.RangeRequest) (*pb.RangeResponse, error) {
	return &pb.RangeResponse{Header: f.head()}, f.count(ctx)
}

func (f *fakeServer) Txn(ctx context.Context, _ *pb.TxnRequest) (*pb.TxnResponse, error) {
	return &pb.TxnResponse{Header: f.head(), Succeeded: true}, f.count(ctx)
}

func (f *fakeServer) LeaseGrant(ctx context.Context, _ *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	return &pb.LeaseGrantResponse{ID: 7, TTL: 10}, f.count(ctx)
}

func (f *fakeServer) LeaseRevoke(ctx context.Context, _ *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	return &pb.LeaseRevokeResponse{}, f.count(ctx)
}

func (f *fakeServer) LeaseKeepAlive(stream pb.Lease_LeaseKeepAliveServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	if err := f.count(stream.Context()); err != nil {
		return err
	}
	return stream.Send(&pb.LeaseKeepAliveResponse{Header: f.head(), ID: 7, TTL: 10})
}

func (f *fakeServer) Watch(stream pb.Watch_WatchServer) error {
	if _, err := stream.Recv(); err != nil {
		return err
	}
	return f.follow(f.watched.Add(1), stream)
}

// startFake serves f on a loopback port. It returns the server so that a test can stop it early.
func startFake(t *testing.T, f *fakeServer) (*grpc.Server, string) {
	t.Helper()
	l, err := net.Listen("tcp", testbed.FreeAddress(t))
	require.NoError(t, err)
	return serveFake(t, f, l), l.Addr().String()
}

// serveFake serves f on l, which may already have pending connections.
func serveFake(t *testing.T, f *fakeServer, l net.Listener) *grpc.Server {
	t.Helper()
	server := grpc.NewServer(grpc.StatsHandler(f))
	pb.RegisterKVServer(server, f)
	pb.RegisterLeaseServer(server, f)
	pb.RegisterWatchServer(server, f)
	pb.RegisterMaintenanceServer(server, f)
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
	})
	return server
}

var requireOnly = storetest.RequireOnly

func open(t *testing.T, cfg etcd.Config) *etcd.Store {
	t.Helper()
	s, err := etcd.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	return s
}

// answers lists every error that a server can return, with the dcs error expected for a write.
func answers() []answer {
	return []answer{
		// Server errors that guarantee that nothing was applied.
		{rpctypes.ErrGRPCLeaseNotFound, dcs.ErrSessionLost},
		{rpctypes.ErrGRPCEmptyKey, dcs.ErrInvalid},
		{rpctypes.ErrGRPCTooManyOps, dcs.ErrInvalid},
		{rpctypes.ErrGRPCDuplicateKey, dcs.ErrInvalid},
		{rpctypes.ErrGRPCValueProvided, dcs.ErrInvalid},
		{rpctypes.ErrGRPCLeaseProvided, dcs.ErrInvalid},
		{rpctypes.ErrGRPCInvalidSortOption, dcs.ErrInvalid},
		{rpctypes.ErrGRPCInvalidClientAPIVersion, dcs.ErrInvalid},
		{rpctypes.ErrGRPCRequestTooLarge, dcs.ErrInvalid},
		{rpctypes.ErrGRPCLeaseTTLTooLarge, dcs.ErrInvalid},
		{status.Error(codes.ResourceExhausted, "grpc: received message larger than max (3 vs. 2)"), dcs.ErrInvalid},
		{rpctypes.ErrGRPCNoLeader, dcs.ErrUnavailable},
		{rpctypes.ErrGRPCNotCapable, dcs.ErrUnavailable},
		{rpctypes.ErrGRPCNotSupportedForLearner, dcs.ErrUnavailable},
		{rpctypes.ErrGRPCRequestTooManyRequests, dcs.ErrUnavailable},
		{rpctypes.ErrGRPCAuthFailed, dcs.ErrDenied},
		{rpctypes.ErrGRPCAuthOldRevision, dcs.ErrUnavailable},
		{rpctypes.ErrGRPCInvalidAuthToken, dcs.ErrUnavailable},
		{rpctypes.ErrGRPCPermissionDenied, dcs.ErrDenied},
		{rpctypes.ErrGRPCUserEmpty, dcs.ErrDenied},
		{rpctypes.ErrGRPCUserNotFound, dcs.ErrDenied},
		{rpctypes.ErrGRPCAuthNotEnabled, dcs.ErrUnavailable},
		{status.Error(codes.Unknown, "raft proposal dropped"), dcs.ErrUnavailable},
		// Errors that may be returned after the write was proposed, or by an intermediary.
		{rpctypes.ErrGRPCNoSpace, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCStopped, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCLeaderChanged, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCNotLeader, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCTimeout, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCTimeoutDueToLeaderFail, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCTimeoutDueToConnectionLost, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCTimeoutWaitAppliedIndex, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCUnhealthy, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCCorrupt, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCLeaseExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCCompacted, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCFutureRev, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCCanceled, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCDeadlineExceeded, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCKeyNotFound, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCWatchCanceled, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCMemberExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCPeerURLExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCMemberNotEnoughStarted, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCMemberBadURLs, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCMemberNotFound, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCMemberNotLearner, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCLearnerNotReady, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCTooManyLearners, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCClusterIDMismatch, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCRootUserNotExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCRootRoleNotExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCUserAlreadyExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCRoleAlreadyExist, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCRoleNotFound, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCRoleEmpty, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCPermissionNotGiven, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCRoleNotGranted, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCPermissionNotGranted, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCInvalidAuthMgmt, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCBadLeaderTransferee, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCWrongDowngradeVersionFormat, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCInvalidDowngradeTargetVersion, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCClusterVersionUnavailable, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCDowngradeInProcess, dcs.ErrAmbiguous},
		{rpctypes.ErrGRPCNoInflightDowngrade, dcs.ErrAmbiguous},
		// Errors from gRPC itself or from proxies, and errors that are not known yet.
		{status.Error(codes.Unavailable, "transport is closing"), dcs.ErrAmbiguous},
		{status.Error(codes.Canceled, "canceled"), dcs.ErrAmbiguous},
		{status.Error(codes.DeadlineExceeded, "too late"), dcs.ErrAmbiguous},
		{status.Error(codes.Unknown, "anything else"), dcs.ErrAmbiguous},
		{status.Error(codes.Internal, "stream terminated"), dcs.ErrAmbiguous},
		{status.Error(codes.ResourceExhausted, "slow down"), dcs.ErrAmbiguous},
		{status.Error(codes.Unimplemented, "unknown method"), dcs.ErrAmbiguous},
		{status.Error(codes.PermissionDenied, "from a proxy"), dcs.ErrAmbiguous},
		{status.Error(codes.Unauthenticated, "from a proxy"), dcs.ErrAmbiguous},
		{status.Error(codes.InvalidArgument, "from a later version"), dcs.ErrAmbiguous},
		{status.Error(codes.DataLoss, "lost"), dcs.ErrAmbiguous},
		{status.Error(codes.Aborted, "aborted"), dcs.ErrAmbiguous},
	}
}

type answer struct {
	answer error
	write  error
}

// TestErrorClassification verifies how each server error is reported for a write and for a read.
func TestErrorClassification(t *testing.T) {
	t.Parallel()
	for _, tc := range answers() {
		t.Run(rpctypes.ErrorDesc(tc.answer), func(t *testing.T) {
			t.Parallel()
			f := &fakeServer{answer: func(context.Context) error { return tc.answer }}
			_, endpoint := startFake(t, f)
			s := open(t, etcd.Config{Endpoints: []string{endpoint}})
			storetest.RequireClass(t, s, tc.write, f.calls.Load)
		})
	}
}

// TestEveryEtcdErrorIsClassified scans the client's source for server errors, so that an error
// added in a later version must be classified.
func TestEveryEtcdErrorIsClassified(t *testing.T) {
	t.Parallel()
	const path = "go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	dir, err := exec.Command("go", "list", "-f", "{{.Dir}}", path).Output()
	require.NoError(t, err)
	source, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "error.go"))
	require.NoError(t, err)
	tested := map[string]bool{}
	for _, a := range answers() {
		tested[rpctypes.ErrorDesc(a.answer)] = true
	}
	found := regexp.MustCompile(`(ErrGRPC\w+)\s*=\s*status\.Error\(codes\.\w+, "([^"]+)"\)`).FindAllStringSubmatch(string(source), -1)
	require.Greater(t, len(found), 50)
	for _, f := range found {
		require.True(t, etcd.Classified(f[2]), "%s is missing from errorClasses", f[1])
		require.True(t, tested[f[2]], "the classification of %s is not tested", f[1])
	}
}

// TestErrorHints verifies that errors that an operator can fix include a hint.
func TestErrorHints(t *testing.T) {
	t.Parallel()
	for answer, want := range map[error]string{
		rpctypes.ErrGRPCNoSpace:          "compact and defragment",
		rpctypes.ErrGRPCPermissionDenied: "grant the user",
		rpctypes.ErrGRPCAuthFailed:       "check the user name",
		rpctypes.ErrGRPCUserEmpty:        "configure a user name",
		rpctypes.ErrGRPCRequestTooLarge:  "the request had 3 bytes of keys and values in 1 operations and 0 conditions, and the client's limits are 1572864 bytes and 128 operations",
		rpctypes.ErrGRPCTooManyOps:       "in 1 operations",
	} {
		f := &fakeServer{answer: func(context.Context) error { return answer }}
		_, endpoint := startFake(t, f)
		_, err := dcs.Put(t.Context(), open(t, etcd.Config{Endpoints: []string{endpoint}}), "/k", []byte("v"))
		require.ErrorContains(t, err, want)
	}
}

// TestEveryCallIsSentOnce verifies that session calls are not retried after an error that etcd's
// own client would retry.
func TestEveryCallIsSentOnce(t *testing.T) {
	t.Parallel()
	var answer atomic.Value
	f := &fakeServer{answer: func(context.Context) error {
		err, _ := answer.Load().(error)
		return err
	}}
	_, endpoint := startFake(t, f)
	s := open(t, etcd.Config{Endpoints: []string{endpoint}})
	session, err := s.NewSession(t.Context(), time.Second)
	require.NoError(t, err)
	require.Equal(t, dcs.SessionID("7"), session.ID())
	require.Equal(t, 10*time.Second, session.TTL())
	require.NoError(t, session.Renew(t.Context()))

	answer.Store(status.Error(codes.Unavailable, "connection reset"))
	for name, call := range map[string]func() error{
		"NewSession": func() error {
			_, err := s.NewSession(t.Context(), time.Second)
			return err
		},
		"Renew": func() error { return session.Renew(t.Context()) },
		"Close": func() error { return session.Close(t.Context()) },
	} {
		before := f.calls.Load()
		requireOnly(t, call(), dcs.ErrAmbiguous)
		require.EqualValues(t, 1, f.calls.Load()-before, name)
	}
	answer.Store(rpctypes.ErrGRPCLeaseNotFound)
	requireOnly(t, session.Renew(t.Context()), dcs.ErrSessionLost)
	require.NoError(t, session.Close(t.Context()))
}

// TestRenewalUnderDeposedLeader verifies that a renewal succeeds only if the keep-alive and the
// following read are answered in the same Raft term.
func TestRenewalUnderDeposedLeader(t *testing.T) {
	t.Parallel()
	guards := []dcs.Guard{dcs.At("/k", 1)}
	for name, tc := range map[string]struct {
		guards []dcs.Guard
		terms  []uint64 // Raft term of each response, in order
		denied bool     // the user has no read permission
		want   error
	}{
		"no guards, same term":   {nil, []uint64{3, 3}, false, nil},
		"no guards, new term":    {nil, []uint64{3, 4}, false, dcs.ErrUnavailable},
		"guards, same term":      {guards, []uint64{3, 3}, false, nil},
		"guards, new term":       {guards, []uint64{3, 4}, false, dcs.ErrUnavailable},
		"read denied, same term": {nil, []uint64{3, 3, 3}, true, nil},
		"read denied, new term":  {nil, []uint64{3, 3, 4}, true, dcs.ErrUnavailable},
		"guards denied":          {guards, []uint64{3, 3}, true, dcs.ErrDenied},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const read = 3 // the read follows the grant and the keep-alive
			var answers atomic.Int64
			f := &fakeServer{header: func() *pb.ResponseHeader {
				return &pb.ResponseHeader{RaftTerm: tc.terms[answers.Add(1)-1]}
			}}
			f.answer = func(context.Context) error {
				if tc.denied && f.calls.Load() == read {
					return rpctypes.ErrGRPCPermissionDenied
				}
				return nil
			}
			_, endpoint := startFake(t, f)
			session, err := open(t, etcd.Config{Endpoints: []string{endpoint}}).NewSession(t.Context(), time.Second)
			require.NoError(t, err)
			prover, proves := session.(dcs.Prover)
			require.True(t, proves)
			err = prover.RenewIf(t.Context(), tc.guards)
			require.EqualValues(t, len(tc.terms), answers.Load())
			if tc.want == nil {
				require.NoError(t, err)
				return
			}
			requireOnly(t, err, tc.want)
			if !tc.denied || tc.guards == nil {
				require.ErrorContains(t, err, "leader changed during the renewal (term 3 to 4)")
			}
		})
	}
}

// TestUnreachableServer verifies that a write that never reached a connection is reported as
// definitely not applied.
func TestUnreachableServer(t *testing.T) {
	t.Parallel()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, unresponsive.Close()) })

	for name, address := range map[string]string{"silent": unresponsive.Addr().String(), "refusing": "127.0.0.1:1"} {
		for _, user := range []string{"", "root"} {
			t.Run(name+" "+user, func(t *testing.T) {
				t.Parallel()
				s := open(t, etcd.Config{Endpoints: []string{address}, Username: user, Password: user})
				ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
				defer cancel()
				_, err := dcs.Put(ctx, s, "/k", nil)
				requireOnly(t, err, dcs.ErrUnavailable)
				require.ErrorIs(t, err, context.DeadlineExceeded)

				ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
				defer cancel()
				_, err = s.Get(ctx, "/k")
				requireOnly(t, err, nil)
				require.ErrorIs(t, err, context.DeadlineExceeded)
			})
		}
	}
}

// TestCloseInterruptsConnecting verifies that Close interrupts a call that is waiting for a
// connection.
func TestCloseInterruptsConnecting(t *testing.T) {
	t.Parallel()
	unresponsive, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { require.NoError(t, unresponsive.Close()) }()
	s := open(t, etcd.Config{Endpoints: []string{unresponsive.Addr().String()}})
	result := make(chan error, 1)
	go func() {
		_, err := dcs.Put(t.Context(), s, "/k", nil)
		result <- err
	}()
	conn, err := unresponsive.Accept() // the call has started
	require.NoError(t, err)
	require.NoError(t, s.Close())
	requireOnly(t, <-result, dcs.ErrClosed)
	require.NoError(t, conn.Close())
}

func TestOpenRejectsInvalidConfig(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		cfg  etcd.Config
		want string
	}{
		{etcd.Config{}, "at least one endpoint"},
		{etcd.Config{Endpoints: []string{""}}, "expected http://HOST:PORT"},
		{etcd.Config{Endpoints: []string{"::::"}}, "expected http://HOST:PORT"},
		{etcd.Config{Endpoints: []string{"ftp://a:1"}}, "expected http://HOST:PORT"},
		{etcd.Config{Endpoints: []string{"a:1"}, DialTimeout: -1}, "negative"},
		{etcd.Config{Endpoints: []string{"a:1"}, MaxTxnOps: -1}, "negative"},
		{etcd.Config{Endpoints: []string{"a:1"}, Username: "u"}, "must be set together"},
		{etcd.Config{Endpoints: []string{"https://a:1", "http://b:1"}}, "mix https and plain"},
		{etcd.Config{Endpoints: []string{"http://a:1"}, TLS: &tls.Config{MinVersion: tls.VersionTLS12}}, "use https"},
	} {
		_, err := etcd.Open(t.Context(), tc.cfg)
		require.ErrorIs(t, err, dcs.ErrInvalid)
		require.ErrorContains(t, err, tc.want)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{"a:1"}})
	require.ErrorIs(t, err, context.Canceled)
}

func TestInterruptedCall(t *testing.T) {
	t.Parallel()
	storetest.Interrupted(t, func(t *testing.T, received chan<- struct{}) (dcs.Store, func()) {
		t.Helper()
		f := &fakeServer{answer: func(ctx context.Context) error {
			close(received)
			<-ctx.Done()
			return ctx.Err()
		}}
		server, endpoint := startFake(t, f)
		return open(t, etcd.Config{Endpoints: []string{endpoint}}), func() { go server.Stop() }
	})
}
