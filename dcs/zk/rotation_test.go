package zk_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestPasswordRotation rotates the password while a session is open. The znodes have ACLs for both
// passwords, the client switches to the new one, and the old ACLs are removed.
func TestPasswordRotation(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, longSessions)
	first, second := client.DigestACL(client.PermAll, "ha", "first"), client.DigestACL(client.PermAll, "ha", "second")
	var present atomic.Pointer[string]
	set := func(password string) { present.Store(&password) }
	set("first")
	s := open(t, zk.Config{
		Servers: []string{server.Address()}, DialTimeout: slowDial, Chroot: "/pghad", Username: "ha", ACL: append(first, second...),
		CurrentPassword: func() (string, error) {
			if password := *present.Load(); password != "" {
				return password, nil
			}
			return "", errors.New("file not found")
		},
	})
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	_, err = dcs.Create(t.Context(), s, "/a/k", []byte("0"), session.ID())
	require.NoError(t, err)
	key, err := s.Get(t.Context(), "/a/k")
	require.NoError(t, err)
	updates := s.Watch(t.Context(), "/a/")
	requireIntact := func(value string) {
		t.Helper()
		require.NoError(t, session.Renew(within(t, testTimeout)))
		_, err := s.Commit(within(t, testTimeout), dcs.Txn{
			If: []dcs.Guard{dcs.Held("/a/k", key.Created)}, Then: []dcs.Op{{Key: "/a/k", Value: []byte(value), Session: session.ID()}},
		})
		require.NoError(t, err)
		await(t, updates, func(u dcs.Update) bool { return len(u.KVs) == 1 && string(u.KVs[0].Value) == value })
	}
	requireIntact("first password")
	set("second")
	requireIntact("new password not needed yet")

	conn := admin(t, server.Address())
	require.NoError(t, conn.AddAuth("digest", []byte("ha:second")))
	var forbid func(at string)
	forbid = func(at string) {
		_, err := conn.SetACL(at, second, -1)
		require.NoError(t, err)
		children, _, err := conn.Children(at)
		require.NoError(t, err)
		for _, child := range children {
			forbid(at + "/" + child)
		}
	}
	forbid("/pghad")
	requireIntact("second password, same session")
	set("")
	requireIntact("unreadable password falls back to the last one")

	other := open(t, zk.Config{Servers: []string{server.Address()}, Chroot: "/pghad", Username: "ha", Password: "first"})
	_, err = other.Get(within(t, testTimeout), "/a/k")
	requireOnly(t, err, dcs.ErrDenied)
	require.NotContains(t, err.Error(), "first")
	require.NoError(t, session.Close(within(t, testTimeout)))
}

// TestCARotation replaces the server's CA while a session is open.
func TestCARotation(t *testing.T) {
	t.Parallel()
	prove.Only(t, "ensembles")
	before, after := testbed.NewAuthority(t, "authority"), testbed.NewAuthority(t, "authority")
	keys, trust := stores(t, before)
	server := testbed.StartZooKeeper(t,
		"secureClientPort=${secure}",
		"serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory",
		"ssl.keyStore.location="+keys, "ssl.trustStore.location="+trust,
	)
	var roots atomic.Pointer[x509.CertPool]
	roots.Store(before.Pool())
	var ours atomic.Pointer[tls.Certificate]
	change := func(a testbed.Authority) {
		pair := leaf(t, a)
		ours.Store(&pair)
	}
	change(before)
	s := open(t, zk.Config{
		Servers: []string{server.SecureAddress()}, DialTimeout: testTimeout,
		TLS: &tls.Config{
			MinVersion: tls.VersionTLS12, ServerName: "zk.test",
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return ours.Load(), nil },
		},
		CurrentRoots: func() (*x509.CertPool, error) { return roots.Load(), nil },
	})
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	_, err = dcs.Create(t.Context(), s, "/k", nil, session.ID())
	require.NoError(t, err)

	newKeys, newTrust := stores(t, after)
	for to, from := range map[string]string{keys: newKeys, trust: newTrust} {
		text, err := os.ReadFile(from)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(to, text, 0o600))
	}
	change(after)
	both := before.Pool()
	both.AddCert(after.Cert)
	roots.Store(both)
	require.NoError(t, server.Restart(t.Context()))
	require.NoError(t, session.Renew(within(t, testTimeout)))
	kv, err := s.Get(within(t, testTimeout), "/k")
	require.NoError(t, err)
	require.Equal(t, session.ID(), kv.Session, "the key must still belong to the original session")
}

func TestTwoUsersShareTheRoot(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreZooKeeper})
	for _, user := range []string{"first", "second"} {
		server.Username, server.Password = user, "secret"
		s, err := server.Open(t.Context())
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		session, err := s.NewSession(t.Context(), 10*time.Second)
		require.NoError(t, err)
		_, err = dcs.Create(t.Context(), s, "/"+user+"/cluster/leader", nil, session.ID())
		require.NoError(t, errors.Join(err, session.Renew(t.Context()), session.Close(t.Context())))
	}
}
