package embedded

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/test/testbed"
)

func threeMembers(t *testing.T) *config.Config {
	t.Helper()
	return &config.Config{Cluster: "orders", Node: "a", DCS: config.DCS{Type: config.StoreEmbedded, Embedded: config.Embedded{
		DataDir: t.TempDir(), Members: map[string]string{"a": "https://10.0.0.1:2380", "b": "https://10.0.0.2:2380", "c": "https://10.0.0.3:2380"},
	}}}
}

// TestRepairIsAdvisedOnlyForLostData tries every combination of states for three members.
func TestRepairIsAdvisedOnlyForLostData(t *testing.T) {
	t.Parallel()
	cfg := threeMembers(t)
	states := map[string]peerState{
		"running":     {reachable: true, store: storeID(cfg, "first")},
		"lost":        {reachable: true, empty: true},
		"starting":    {reachable: true, empty: true, identity: "first"},
		"stopped":     {err: &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}},
		"unreachable": {err: &net.OpError{Op: "dial", Err: os.ErrDeadlineExceeded}},
		"rejecting":   {err: &net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}},
	}
	for a := range states {
		for b := range states {
			for c := range states {
				all := a + " " + b + " " + c
				advice := advise(cfg, map[string]peerState{"a": states[a], "b": states[b], "c": states[c]})
				require.Equal(t, strings.Count(all, "lost") == 2 && strings.Contains(all, "running"), strings.Contains(advice, "store repair"), all)
			}
		}
	}
	require.Equal(t, "members not running: a, c; members rejecting the connection (tls: bad certificate): b",
		describeStates(map[string]peerState{"a": states["stopped"], "b": states["rejecting"], "c": states["stopped"]}))
}

// TestExpiredMemberIsNamed covers a host whose own certificate has already been renewed.
func TestExpiredMemberIsNamed(t *testing.T) {
	t.Parallel()
	rejected := func(end time.Duration) peerState {
		cert := &x509.Certificate{Issuer: pkix.Name{Organization: []string{certs.Organization}}, NotAfter: time.Now().Add(end)}
		return peerState{err: &tls.CertificateVerificationError{Err: x509.CertificateInvalidError{Cert: cert, Reason: x509.Expired}}}
	}
	states := map[string]peerState{"a": {reachable: true}, "b": rejected(-time.Hour), "c": rejected(-time.Hour)}
	require.Equal(t, isExpired, states["b"].String())
	require.Contains(t, advise(threeMembers(t), states), "pghad rotate certificates")
	require.NotEqual(t, isExpired, rejected(time.Hour).String(), "the certificate is not valid yet")
}

func TestExpiredCAIsReplacedOnlyOnce(t *testing.T) {
	t.Parallel()
	cfg := threeMembers(t)
	cfg.DCS.TLS.CAFile = filepath.Join(t.TempDir(), "ca.crt")
	expired := &x509.Certificate{Issuer: pkix.Name{Organization: []string{certs.Organization}}, IsCA: true}
	require.Contains(t, renewalHint(cfg, expired), "pghad rotate ca")
	next := testbed.NewAuthority(t, "next")
	require.NoError(t, os.WriteFile(cfg.DCS.TLS.CAFile, certs.Encode(next.Cert), 0o600))
	require.Equal(t, certs.CertificateRenewal, renewalHint(cfg, expired))
}

func TestUnstartedMembersAreNamed(t *testing.T) {
	t.Parallel()
	peers := threeMembers(t).DCS.Embedded.Members
	members := []Info{{URL: peers["a"]}, {URL: peers["b"]}, {Node: "b", URL: "https://10.0.0.9:2380"}}
	nameUnstarted(members, peers)
	require.Equal(t, "a", members[0].Name())
	require.True(t, members[0].hasName("10.0.0.1"))
	require.Equal(t, "10.0.0.2", members[1].Name(), "b has moved")
}

// TestFullDiskIsNotDamage is not parallel, because it replaces a package variable.
func TestFullDiskIsNotDamage(t *testing.T) {
	space = func(string) (uint64, uint64, error) { return 70 << 20, 1 << 30, nil }
	defer func() { space = durable.Space }()
	cfg := threeMembers(t)
	path := filepath.Join(cfg.DCS.Embedded.DataDir, crashFile)
	require.NoError(t, os.WriteFile(path, []byte("..."), 0o600))
	stopped, err := countCrashes(t.Context(), cfg, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	defer stopped()
	require.NoFileExists(t, path, "the crashes must not count when there is space again")
}

// TestMemberUsesTheAgentsConfiguration verifies that a member does not depend on the file.
func TestMemberUsesTheAgentsConfiguration(t *testing.T) {
	t.Parallel()
	options := config.Options{File: filepath.Join(t.TempDir(), "pghad.yaml"), Env: []string{"https_proxy=http://proxy.invalid"}}
	require.NoError(t, os.WriteFile(options.File, []byte(`
cluster: orders
node: a
log: {format: json}
postgres: {data_dir: /srv/data, replication: {password: x}}
dcs:
  type: embedded
  endpoints: ['http://127.0.0.1:2379']
  embedded: {listen: 'http://127.0.0.1:2379', members: {a: 'http://127.0.0.1:2380'}}
`), 0o600))
	agent, err := config.Load(options)
	require.NoError(t, err)
	agent.DCS.TLS = config.TLS{CAFile: "ca", CertFile: "cert", KeyFile: "key", ServerName: "name"}
	options.Env, err = environment(agent)
	require.NoError(t, err)
	require.Contains(t, options.Env, "NO_PROXY=*")

	require.NoError(t, os.WriteFile(options.File, []byte("typo: ["), 0o600))
	own, err := LoadConfig(options.Env)
	require.NoError(t, err)
	require.Equal(t, agent.DCS, own.DCS)
	require.Equal(t, agent.Log, own.Log)
	require.Equal(t, token(agent, "x")+onlyMember(agent), token(own, "x")+onlyMember(own))
}

// TestOnlyObservedCrashesCount starts a supervisor after three power failures. Its stand-in for the
// member records its starts as countCrashes does, and exits.
func TestOnlyObservedCrashesCount(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, crashFile)
	require.NoError(t, os.WriteFile(path, []byte("..."), 0o600))
	ctx, cancel := context.WithCancel(t.Context())
	m := &Member{
		program: "/bin/sh", args: []string{"-c", `printf x >>"$0"`, path}, dataDir: dir,
		logger: slog.New(slog.DiscardHandler), cancel: cancel, done: make(chan struct{}),
	}
	go m.supervise(ctx)
	defer m.Close()
	var starts []byte
	require.Eventually(t, func() bool {
		starts, _ = os.ReadFile(path)
		return bytes.Contains(starts, []byte("xx"))
	}, time.Minute, 10*time.Millisecond)
	require.NotContains(t, string(starts), ".")
}

// TestStalledHandshakeIsNotAnUnreachableHost uses a listener whose connections nobody serves.
func TestStalledHandshakeIsNotAnUnreachableHost(t *testing.T) {
	t.Parallel()
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, silent.Close()) })
	cfg := threeMembers(t)
	url := "https://" + silent.Addr().String()
	states, err := probeMembers(t.Context(), cfg, map[string]string{"b": url, "c": url})
	require.NoError(t, err)
	require.Equal(t, isStalled, states["b"].String())
	states["a"] = peerState{reachable: true}
	require.Contains(t, advise(cfg, states), "MTU")
}
