package etcd_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// held is the state that must survive a credential rotation: a session with a key, and a watch.
type held struct {
	t       *testing.T
	store   *etcd.Store
	session dcs.Session
	key     dcs.KV
	updates <-chan dcs.Update
}

func hold(t *testing.T, s *etcd.Store) *held {
	t.Helper()
	h := &held{t: t, store: s}
	ctx := within(t, testTimeout)
	var err error
	h.session, err = s.NewSession(ctx, time.Minute)
	require.NoError(t, err)
	_, err = dcs.Create(ctx, s, "/ours/k", []byte("0"), h.session.ID())
	require.NoError(t, err)
	h.key, err = s.Get(ctx, "/ours/k")
	require.NoError(t, err)
	h.updates = s.Watch(t.Context(), "/ours/")
	require.Len(t, (<-h.updates).KVs, 1)
	return h
}

// requireIntact asserts that the session can be renewed, that its key is unchanged and writable,
// and that the watch still delivers updates.
func (h *held) requireIntact(value string) {
	h.t.Helper()
	ctx := within(h.t, testTimeout)
	require.NoError(h.t, h.session.Renew(ctx))
	_, err := h.store.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{dcs.Held("/ours/k", h.key.Created)},
		Then: []dcs.Op{{Key: "/ours/k", Value: []byte(value), Session: h.session.ID()}},
	})
	require.NoError(h.t, err)
	await(h.t, h.updates, func(u dcs.Update) bool { return len(u.KVs) == 1 && string(u.KVs[0].Value) == value })
}

// TestPasswordChanges changes the password while a session is open, on the client first and on the
// server first.
func TestPasswordChanges(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartEtcd(t)
	enableAuth(t, server)
	change := func(password string) {
		root := admin(t, server, clientv3.Config{Username: "root", Password: "secret"})
		_, err := root.UserChangePassword(within(t, testTimeout), "node", password)
		require.NoError(t, err)
	}
	var present atomic.Pointer[string]
	set := func(password string) { present.Store(&password) }
	set("word")
	unreadable := errors.New("file not found")
	s := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "node", CurrentPassword: func() (string, error) {
		if password := *present.Load(); password != "" {
			return password, nil
		}
		return "", unreadable
	}})
	h := hold(t, s)

	set("second")
	h.requireIntact("existing token still valid")
	require.NoError(t, server.Restart(t.Context())) // invalidates the token
	h.requireIntact("server still has the old password")
	change("second")
	h.requireIntact("changed on the client first")

	change("third")
	ctx := within(t, testTimeout)
	err := h.session.Renew(ctx)
	requireOnly(t, err, dcs.ErrDenied)
	require.NotContains(t, err.Error(), "second")
	set("third")
	h.requireIntact("changed on the server first")

	set("")
	require.NoError(t, server.Restart(t.Context()))
	h.requireIntact("unreadable password falls back to the last one")
	stranger := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "node", CurrentPassword: func() (string, error) { return "", unreadable }})
	_, err = stranger.Get(ctx, "/ours/k")
	requireOnly(t, err, dcs.ErrUnavailable)
	require.ErrorContains(t, err, "password of user node: file not found")
	require.NoError(t, h.session.Close(ctx))
}

// TestCARotation replaces the CA and the server and client certificates while a session is
// open.
func TestCARotation(t *testing.T) {
	t.Parallel()
	before, after := testbed.NewAuthority(t, "authority"), testbed.NewAuthority(t, "authority")
	_, cert, key := sign(t, before, "server")
	files := &testbed.EtcdTLS{Cert: cert, Key: key, ClientCA: writePEM(t, certs.Encode(before.Cert))}
	server, err := testbed.NewEtcdServer(testbed.EtcdConfig{Dir: t.TempDir(), TLS: files})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, server.Kill()) })
	require.NoError(t, server.Start(t.Context()))

	var roots atomic.Pointer[x509.CertPool]
	var ours atomic.Pointer[tls.Certificate]
	roots.Store(before.Pool())
	first, _, _ := sign(t, before, "client")
	ours.Store(&first)
	s := open(t, etcd.Config{
		Endpoints: server.Endpoints(),
		TLS: &tls.Config{MinVersion: tls.VersionTLS12, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return ours.Load(), nil
		}},
		CurrentRoots: func() (*x509.CertPool, error) { return roots.Load(), nil },
	})
	h := hold(t, s)

	_, newCert, newKey := sign(t, after, "server")
	for to, from := range map[string]string{cert: newCert, key: newKey, files.ClientCA: writePEM(t, certs.Encode(after.Cert))} {
		text, err := os.ReadFile(from)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(to, text, 0o600))
	}
	require.NoError(t, server.Restart(t.Context()))
	err = timeOut(t, h.session.Renew, mentions("unknown authority"))
	require.ErrorContains(t, err, "unknown authority", "the client does not trust the new CA yet")

	second, _, _ := sign(t, after, "client")
	ours.Store(&second)
	both := before.Pool()
	both.AddCert(after.Cert)
	roots.Store(both)
	h.requireIntact("with the new CA")

	_, err = etcd.Open(t.Context(), etcd.Config{Endpoints: []string{"127.0.0.1:1"}, CurrentRoots: func() (*x509.CertPool, error) { return both, nil }})
	require.ErrorIs(t, err, dcs.ErrInvalid)
}
