package etcd_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// enableAuth enables authentication with two users: "root", and "node", which can access only
// /ours/.
func enableAuth(t *testing.T, server *testbed.EtcdServer) {
	t.Helper()
	client, ctx := admin(t, server, clientv3.Config{}), t.Context()
	_, err := client.UserAdd(ctx, "root", "secret")
	require.NoError(t, err)
	_, err = client.UserGrantRole(ctx, "root", "root")
	require.NoError(t, err)
	_, err = client.RoleAdd(ctx, "node")
	require.NoError(t, err)
	_, err = client.RoleGrantPermission(ctx, "node", "/ours/", clientv3.GetPrefixRangeEnd("/ours/"), clientv3.PermissionType(clientv3.PermReadWrite))
	require.NoError(t, err)
	_, err = client.UserAdd(ctx, "node", "word")
	require.NoError(t, err)
	_, err = client.UserGrantRole(ctx, "node", "node")
	require.NoError(t, err)
	_, err = client.AuthEnable(ctx)
	require.NoError(t, err)
}

func TestLogin(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	// The password is not needed yet.
	s := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "root", Password: "secret"})
	_, err := dcs.Put(t.Context(), s, "/k", nil)
	require.NoError(t, err)

	enableAuth(t, server)
	_, err = dcs.Put(t.Context(), s, "/k", nil)
	require.NoError(t, err, "the store must log in once authentication is enabled")
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	require.NoError(t, session.Renew(t.Context()))
	updates := s.Watch(t.Context(), "/")
	require.Len(t, (<-updates).KVs, 1)

	// A restart invalidates all tokens.
	require.NoError(t, server.Restart(t.Context()))
	_, err = dcs.Put(within(t, testTimeout), s, "/l", nil)
	require.NoError(t, err)
	await(t, updates, func(u dcs.Update) bool { return len(u.KVs) == 2 })

	for _, cfg := range []etcd.Config{
		{Username: "root", Password: "wrong"},
		{Username: "nobody", Password: "secret"},
		{},
	} {
		cfg.Endpoints = server.Endpoints()
		_, err = dcs.Put(within(t, testTimeout), open(t, cfg), "/k", nil)
		requireOnly(t, err, dcs.ErrDenied)
	}
}

// TestLimitedUser verifies that forbidden writes fail with ErrDenied and are not applied, while
// permitted ones succeed.
func TestLimitedUser(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	enableAuth(t, server)
	root := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "root", Password: "secret"})
	s := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "node", Password: "word"})
	ctx := within(t, testTimeout)
	session, err := s.NewSession(ctx, time.Minute)
	require.NoError(t, err)
	require.NoError(t, session.Renew(ctx))
	_, err = dcs.Create(ctx, s, "/ours/k", nil, session.ID())
	require.NoError(t, err)
	require.Len(t, (<-s.Watch(t.Context(), "/ours/")).KVs, 1)

	for _, txn := range []dcs.Txn{
		{Then: []dcs.Op{{Key: "/theirs/k"}}},
		{Then: []dcs.Op{{Key: "/ours/l"}, {Key: "/theirs/k"}}},
		{If: []dcs.Guard{dcs.At("/theirs/k", 0)}, Then: []dcs.Op{{Key: "/ours/l"}}},
	} {
		_, err = s.Commit(ctx, txn)
		requireOnly(t, err, dcs.ErrDenied)
		require.ErrorContains(t, err, "grant the user")
	}
	_, err = s.Get(ctx, "/theirs/k")
	requireOnly(t, err, dcs.ErrDenied)
	u := <-s.Watch(t.Context(), "/theirs/")
	requireOnly(t, u.Err, dcs.ErrUnavailable)
	kvs, err := root.List(ctx, "/")
	require.NoError(t, err)
	require.Len(t, kvs, 1, "no denied write may be applied")
}

// TestTokensExpire verifies that the store keeps working with short-lived simple and JWT tokens. On
// a busy host, the tokens can expire before they are used.
func TestTokensExpire(t *testing.T) {
	t.Parallel()
	prove.Only(t, "ensembles")
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	require.NoError(t, err)
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	require.NoError(t, err)
	private := writePEM(t, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}))
	publicFile := writePEM(t, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}))
	for name, binary := range versions {
		for kind, arg := range map[string]string{
			"simple": "--auth-token-ttl=1",
			"jwt":    fmt.Sprintf("--auth-token=jwt,pub-key=%s,priv-key=%s,sign-method=RS256,ttl=3s", publicFile, private),
		} {
			t.Run(name+" "+kind, func(t *testing.T) {
				t.Parallel()
				server, err := testbed.NewEtcdServer(testbed.EtcdConfig{Binary: binary(t), Dir: t.TempDir(), Args: []string{arg}})
				require.NoError(t, err)
				t.Cleanup(func() { require.NoError(t, server.Kill()) })
				require.NoError(t, server.Start(t.Context()))
				enableAuth(t, server)
				tokensExpire(t, server)
			})
		}
	}
}

func tokensExpire(t *testing.T, server *testbed.EtcdServer) {
	// This client does not log in again, so it shows when its token has expired.
	plain := admin(t, server, clientv3.Config{})
	old, err := plain.Authenticate(t.Context(), "node", "word")
	require.NoError(t, err)
	expired := func() bool {
		ctx := metadata.AppendToOutgoingContext(t.Context(), rpctypes.TokenFieldNameGRPC, old.Token)
		_, err := plain.Get(ctx, "/ours/k")
		return err != nil
	}

	s := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "node", Password: "word"})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	session, err := s.NewSession(ctx, time.Minute)
	require.NoError(t, err)
	rev, err := dcs.Create(ctx, s, "/ours/k", nil, session.ID())
	require.NoError(t, err)
	updates := s.Watch(t.Context(), "/ours/")
	require.Len(t, (<-updates).KVs, 1)
	// Poll slowly, because each use extends a simple token's lifetime.
	require.Eventually(t, expired, testTimeout, 3*time.Second)

	_, err = dcs.CompareAndSwap(ctx, s, "/ours/k", rev, []byte("2"), session.ID())
	require.NoError(t, err)
	u := await(t, updates, func(u dcs.Update) bool { return u.Err != nil || string(u.KVs[0].Value) == "2" })
	require.NoError(t, u.Err, "a watch must outlive its token")
	require.NoError(t, session.Renew(ctx))
	_, err = s.Get(ctx, "/ours/k")
	require.NoError(t, err)

	// Changing any user also invalidates all tokens. Use a new context, because waiting for the
	// expiry may have used up most of the previous one.
	ctx, cancel = context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	root := admin(t, server, clientv3.Config{Username: "root", Password: "secret"})
	_, err = root.UserAdd(ctx, "another", "word")
	require.NoError(t, err)
	_, err = dcs.Put(ctx, s, "/ours/k", []byte("3"))
	require.NoError(t, err)
	require.NoError(t, session.Close(ctx))

	// A password change also invalidates the token, and the store cannot log in again.
	_, err = root.UserChangePassword(ctx, "node", "another")
	require.NoError(t, err)
	_, err = dcs.Put(ctx, s, "/ours/k", []byte("4"))
	if err != nil && !errors.Is(err, dcs.ErrUnavailable) {
		require.NoError(t, err)
	}
	kv, readErr := open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "node", Password: "another"}).Get(ctx, "/ours/k")
	require.NoError(t, readErr)
	require.Equal(t, map[bool]string{true: "4", false: "3"}[err == nil], string(kv.Value))
}

// TestLoginAfterRestore verifies that the store discards a token for whose Raft index etcd would wait.
func TestLoginAfterRestore(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server, backup := testbed.StartEtcd(t), filepath.Join(t.TempDir(), "backup")
	enableAuth(t, server)
	require.NoError(t, errors.Join(server.Stop(), server.CopyData(backup), server.Start(t.Context())))
	var s dcs.Store
	for range 2 {
		s = open(t, etcd.Config{Endpoints: server.Endpoints(), Username: "node", Password: "word"})
		for range 50 {
			_, err := dcs.Put(t.Context(), s, "/ours/k", nil)
			require.NoError(t, err)
		}
	}
	require.NoError(t, errors.Join(server.Stop(), server.ReplaceData(backup), server.Start(t.Context())))
	require.NoError(t, testbed.Until(within(t, testTimeout), time.Millisecond, "a new login", func(context.Context) error {
		_, err := s.List(within(t, 2*time.Second), "/ours/")
		return err
	}))
}
