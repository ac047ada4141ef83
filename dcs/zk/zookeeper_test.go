package zk_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	client "github.com/go-zookeeper/zk"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// testTimeout limits waits for events that are expected to occur.
const testTimeout = 60 * time.Second

func await(t *testing.T, updates <-chan dcs.Update, want func(dcs.Update) bool) dcs.Update {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for {
		select {
		case u, open := <-updates:
			require.True(t, open)
			if want(u) {
				return u
			}
		case <-ctx.Done():
			require.NoError(t, ctx.Err(), "timed out waiting for a watch update")
		}
	}
}

// within returns a context with a timeout for one request.
func within(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// retry repeats an idempotent call while it fails temporarily, and returns the last result. A server
// that was frozen or is starting may still process an abandoned connection attempt, and then closes
// the session's newer connection.
func retry(t *testing.T, call func(context.Context) error) error {
	t.Helper()
	ctx := within(t, testTimeout)
	for {
		err := call(ctx)
		if ctx.Err() != nil || !errors.Is(err, dcs.ErrUnavailable) && !errors.Is(err, dcs.ErrAmbiguous) {
			return err
		}
	}
}

type noLog struct{}

func (noLog) Printf(string, ...any) {}

// admin returns a plain go-zookeeper client for administrative operations.
func admin(t *testing.T, address string) *client.Conn {
	t.Helper()
	conn, events, err := client.Connect([]string{address}, 30*time.Second, client.WithLogger(noLog{}))
	require.NoError(t, err)
	t.Cleanup(conn.Close)
	for event := range events {
		if event.State == client.StateHasSession {
			break
		}
	}
	return conn
}

func TestServerRestart(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, longSessions)
	s := open(t, zk.Config{Servers: []string{server.Address()}})
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	rev, err := dcs.Create(t.Context(), s, "/k", []byte("1"), session.ID())
	require.NoError(t, err)
	updates := s.Watch(t.Context(), "/")
	require.Len(t, (<-updates).KVs, 1)

	require.NoError(t, server.Kill())
	u := await(t, updates, func(u dcs.Update) bool { return u.Err != nil })
	requireOnly(t, u.Err, dcs.ErrUnavailable)
	_, err = dcs.Put(within(t, 100*time.Millisecond), s, "/k", []byte("2"))
	require.Error(t, err)
	requireOnly(t, session.Renew(within(t, 100*time.Millisecond)), dcs.ErrUnavailable)
	requireOnly(t, session.Close(within(t, 100*time.Millisecond)), dcs.ErrUnavailable)

	require.NoError(t, server.Start(t.Context()))
	u = await(t, updates, func(u dcs.Update) bool { return u.Err == nil })
	require.Len(t, u.KVs, 1)
	require.NoError(t, retry(t, session.Renew), "the session must survive the restart")
	kv, err := s.Get(within(t, testTimeout), "/k")
	require.NoError(t, err)
	require.Equal(t, rev, kv.Created)
	require.Equal(t, session.ID(), kv.Session)

	last, err := dcs.Put(t.Context(), s, "/k", []byte("3"))
	require.NoError(t, err)
	await(t, updates, func(u dcs.Update) bool { return len(u.KVs) == 1 && u.KVs[0].Revision == last })
}

func TestFrozenServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, longSessions)
	s := open(t, zk.Config{Servers: []string{server.Address()}, DialTimeout: slowDial})
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	rev, err := dcs.Put(t.Context(), s, "/k", []byte("1"))
	require.NoError(t, err)

	require.NoError(t, server.Pause())
	_, err = dcs.CompareAndSwap(within(t, 100*time.Millisecond), s, "/k", rev, []byte("2"), "")
	require.ErrorIs(t, err, context.DeadlineExceeded)
	require.Error(t, session.Renew(within(t, 100*time.Millisecond)))
	_, err = s.Get(within(t, 100*time.Millisecond), "/k")
	requireOnly(t, err, nil)
	require.ErrorIs(t, err, context.DeadlineExceeded)

	require.NoError(t, server.Resume())
	require.NoError(t, retry(t, session.Renew))
	kv, err := s.Get(within(t, testTimeout), "/k")
	require.NoError(t, err)
	require.Equal(t, rev, kv.Revision, "the commit must have stopped at its read")
}

// TestChroots verifies that stores with different roots are isolated, and that keys work even if
// ZooKeeper disallows or reserves their names.
func TestChroots(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, longSessions)
	keys := []string{
		"/k", "/zookeeper", "/zookeeper/quota", "/zookeeper/a/b", "/a b/c", "/a:b/%41/c:d", "/x/y/:", "/x/y/:/:", "/x/y/z", "/x/y",
		"/x/😀", "/x/y/\ufffd", "/x/%sessions/0x1",
	}
	slices.Sort(keys)
	// The top-level root would see the keys of the others, so test it first.
	for _, root := range []string{"", "/pghad", "/other/deep"} {
		s := open(t, zk.Config{Servers: []string{server.Address()}, Chroot: root, DialTimeout: slowDial})
		session, err := s.NewSession(t.Context(), time.Minute)
		require.NoError(t, err)
		for i, key := range keys {
			id := dcs.SessionID("")
			if i%2 == 0 {
				id = session.ID()
			}
			_, err := dcs.Create(t.Context(), s, key, []byte(root), id)
			require.NoError(t, err, key)
		}
		kvs, err := s.List(t.Context(), "/")
		require.NoError(t, err)
		require.Len(t, kvs, len(keys))
		for i, kv := range kvs {
			require.Equal(t, keys[i], kv.Key)
			require.Equal(t, root, string(kv.Value))
			got, err := s.Get(t.Context(), kv.Key)
			require.NoError(t, err)
			require.Equal(t, kv, got)
		}
		for _, prefix := range []string{"/x", "/x/", "/x/y", "/x/y/", "/x/y/:", "/x/y/:/", "/a", "/zoo", "/none", "/x/none/", "/k/"} {
			kvs, err := s.List(t.Context(), prefix)
			require.NoError(t, err)
			var want, got []string
			for _, key := range keys {
				if strings.HasPrefix(key, prefix) {
					want = append(want, key)
				}
			}
			for _, kv := range kvs {
				got = append(got, kv.Key)
			}
			require.Equal(t, want, got, "prefix %s", prefix)
			require.Len(t, (<-s.Watch(t.Context(), prefix)).KVs, len(want))
		}
	}
	nodes, _, err := admin(t, server.Address()).Children("/pghad/x/y")
	require.NoError(t, err)
	slices.Sort(nodes)
	require.Equal(t, []string{":%3A", ":%3A:%3A", ":%EF%BF%BD", ":z"}, nodes)
}

// TestGuardsDetectRecreation verifies that guards fail for a recreated key whose znode has the same
// data version as before, which is all that ZooKeeper can check.
func TestGuardsDetectRecreation(t *testing.T) {
	t.Parallel()
	cfg := sharedServerConfig(t)
	s, conn := open(t, cfg), admin(t, cfg.Servers[0])
	write := func() (token, last dcs.Revision) {
		token, err := dcs.Create(t.Context(), s, "/a/b/k", nil, "")
		require.NoError(t, err)
		last, err = dcs.Put(t.Context(), s, "/a/b/k", nil)
		require.NoError(t, err)
		return token, last
	}
	token, last := write()
	_, before, err := conn.Exists(cfg.Chroot + "/a/b/:k")
	require.NoError(t, err)
	_, folder, err := conn.Exists(cfg.Chroot + "/a/b")
	require.NoError(t, err)
	require.NoError(t, guarded.Delete(t.Context(), s, "/a/b/k", last))
	next, _ := write()
	_, after, err := conn.Exists(cfg.Chroot + "/a/b/:k")
	require.NoError(t, err)
	require.Equal(t, before.Version, after.Version)
	require.Greater(t, next, token)

	for _, g := range []dcs.Guard{dcs.At("/a/b/k", last), dcs.Held("/a/b/k", token)} {
		_, err := s.Commit(t.Context(), dcs.Txn{If: []dcs.Guard{g}, Then: []dcs.Op{{Key: "/a/b/other"}}})
		requireOnly(t, err, dcs.ErrConflict)
	}
	_, now, err := conn.Exists(cfg.Chroot + "/a/b")
	require.NoError(t, err)
	require.Equal(t, folder.Version+1, now.Version, "a creation must increment the folder version")
	require.Equal(t, after.Czxid, now.Mzxid, "the folder must be updated in the same transaction")
}

// TestGuardsAndCreationsInOneFolder verifies that concurrently creating other keys in a folder does
// not make a valid guard fail.
func TestGuardsAndCreationsInOneFolder(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	cfg := sharedServerConfig(t)
	holder := open(t, cfg)
	token, err := dcs.Create(t.Context(), holder, "/a/b/lock", nil, "")
	require.NoError(t, err)
	const writers, each = 3, 30
	var wg sync.WaitGroup
	errs := make([]error, writers)
	for i := range writers {
		s := open(t, cfg)
		wg.Go(func() {
			for n := 0; n < each && errs[i] == nil; n++ {
				_, errs[i] = dcs.Create(t.Context(), s, fmt.Sprintf("/a/b/%d/%d", i, n), nil, "")
			}
		})
	}
	for n := range each {
		_, err := holder.Commit(t.Context(), dcs.Txn{
			If:   []dcs.Guard{dcs.Held("/a/b/lock", token), dcs.At(fmt.Sprintf("/a/b/mine/%d", n), 0), dcs.At("/a/b/none", 0)},
			Then: []dcs.Op{{Key: fmt.Sprintf("/a/b/mine/%d", n)}, {Key: "/a/b/gone", Delete: true}},
		})
		require.NoError(t, err)
	}
	wg.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
	kvs, err := holder.List(t.Context(), "/a/b/")
	require.NoError(t, err)
	require.Len(t, kvs, 1+(writers+1)*each)
}

func TestDigest(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, longSessions)
	cfg := zk.Config{Servers: []string{server.Address()}, Chroot: "/pghad", Username: "ha", Password: "secret", DialTimeout: slowDial}
	s := open(t, cfg)
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	_, err = dcs.Create(t.Context(), s, "/a/k", []byte("1"), session.ID())
	require.NoError(t, err)
	require.NoError(t, session.Renew(t.Context()))
	_, err = dcs.Put(t.Context(), open(t, cfg), "/a/l", nil)
	require.NoError(t, err, "any client with the password can write")

	want := client.DigestACL(client.PermAll, "ha", "secret")
	conn := admin(t, server.Address())
	require.NoError(t, conn.AddAuth("digest", []byte("ha:secret")))
	for _, path := range []string{"/pghad", "/pghad/a", "/pghad/a/:k", "/pghad/%sessions", "/pghad/%sessions/" + string(session.ID())} {
		acl, _, err := conn.GetACL(path)
		require.NoError(t, err)
		require.Equal(t, want, acl, path)
	}

	for _, change := range []func(*zk.Config){
		func(c *zk.Config) { c.Username, c.Password = "", "" },
		func(c *zk.Config) { c.Password = "wrong" },
	} {
		wrong := cfg
		change(&wrong)
		other := open(t, wrong)
		_, err := other.Get(t.Context(), "/a/k")
		requireOnly(t, err, dcs.ErrDenied)
		require.ErrorContains(t, err, "not authenticated")
		_, err = other.List(t.Context(), "/")
		requireOnly(t, err, dcs.ErrDenied)
		_, err = dcs.Put(t.Context(), other, "/a/k", nil)
		requireOnly(t, err, dcs.ErrDenied)
		_, err = other.NewSession(t.Context(), time.Minute)
		requireOnly(t, err, dcs.ErrDenied)
		u := await(t, other.Watch(t.Context(), "/"), func(u dcs.Update) bool { return u.Err != nil })
		requireOnly(t, u.Err, dcs.ErrUnavailable)
	}
}

func TestConfiguredACL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	acl := append(client.DigestACL(client.PermAll, "ha", "secret"), client.WorldACL(client.PermRead)...)
	cfg := sharedServerConfig(t)
	cfg.Username, cfg.Password, cfg.ACL = "ha", "secret", acl
	_, err := dcs.Put(t.Context(), open(t, cfg), "/a/k", []byte("1"))
	require.NoError(t, err)

	cfg.Username, cfg.Password = "", ""
	reader := open(t, cfg)
	kv, err := reader.Get(t.Context(), "/a/k")
	require.NoError(t, err)
	require.Equal(t, "1", string(kv.Value))
	_, err = dcs.CompareAndSwap(t.Context(), reader, "/a/k", kv.Revision, nil, "")
	requireOnly(t, err, dcs.ErrDenied)

	cfg.ACL, cfg.Chroot = client.AuthACL(client.PermAll), cfg.Chroot+"-of-nobody"
	_, err = dcs.Put(t.Context(), open(t, cfg), "/b/k", nil)
	requireOnly(t, err, dcs.ErrInvalid)
	require.ErrorContains(t, err, "invalid ACL")
}

func TestNegotiatedTTL(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, "minSessionTimeout=60000", "maxSessionTimeout=90000")
	s := open(t, zk.Config{Servers: []string{server.Address()}, DialTimeout: slowDial})
	for asked, granted := range map[time.Duration]time.Duration{
		time.Millisecond:         time.Minute,
		time.Minute:              time.Minute,
		70*time.Second + 1:       70*time.Second + time.Millisecond,
		89999 * time.Millisecond: 89999 * time.Millisecond,
		90 * time.Second:         90 * time.Second,
	} {
		session, err := s.NewSession(t.Context(), asked)
		require.NoError(t, err)
		require.Equal(t, granted, session.TTL())
		require.NoError(t, session.Renew(t.Context()))
		require.NoError(t, session.Close(t.Context()))
	}
	_, err := s.NewSession(t.Context(), 90*time.Second+1)
	requireOnly(t, err, dcs.ErrInvalid)
	require.ErrorContains(t, err, "at most 1m30s")
	_, _, err = admin(t, server.Address()).Children("/%sessions")
	require.NoError(t, err)
}

// TestNamesAreLookedUpAgain verifies that the store follows a server to a new address.
func TestNamesAreLookedUpAgain(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	old, now := testbed.StartZooKeeper(t, longSessions), testbed.StartZooKeeper(t, longSessions)
	var (
		mu sync.Mutex
		at = old
	)
	move := func(to *testbed.ZooKeeperServer) {
		mu.Lock()
		defer mu.Unlock()
		at = to
	}
	// A resolver cannot return ports, so each server has its own name and port. The inactive
	// server's name resolves to an address that refuses connections.
	lookup := func(_ context.Context, host string) ([]string, error) {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case host == "gone.test":
			return nil, fmt.Errorf("no such host")
		case (host == "old.test") == (at == old):
			return []string{"127.0.0.1"}, nil
		default:
			return []string{"127.0.0.2"}, nil // nothing is listening there
		}
	}
	port := func(s *testbed.ZooKeeperServer) string { return s.Address()[strings.LastIndexByte(s.Address(), ':'):] }
	s := open(t, zk.Config{
		Servers: []string{"gone.test:1", "old.test" + port(old), "new.test" + port(now)},
	}.WithLookup(lookup))
	_, err := dcs.Put(t.Context(), s, "/k", []byte("old"))
	require.NoError(t, err)
	updates := s.Watch(t.Context(), "/")
	require.Len(t, (<-updates).KVs, 1)

	move(now)
	require.NoError(t, old.Kill())
	ctx := within(t, testTimeout)
	_, err = s.Get(ctx, "/k")
	for ; errors.Is(err, dcs.ErrUnavailable) && ctx.Err() == nil; _, err = s.Get(ctx, "/k") {
		continue // the old server's failure was not noticed yet, or it was retried
	}
	requireOnly(t, err, dcs.ErrNotFound)
	await(t, updates, func(u dcs.Update) bool { return u.Err == nil && len(u.KVs) == 0 })
}

// TestServerLimits sends requests at and just above the server's size limit.
func TestServerLimits(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	server := testbed.StartZooKeeper(t, longSessions)
	s := open(t, zk.Config{Servers: []string{server.Address()}})
	// Subtract the packet overhead; see plan.size.
	most := zk.MaxPacket - (8 + 9) - (9 + 4 + len("/:k") + 4 + 4 + 8 + len("world") + 4 + len("anyone") + 4) - (9 + 4 + len("/") + 4 + 4)
	_, err := dcs.Put(t.Context(), s, "/k", make([]byte, most+1))
	requireOnly(t, err, dcs.ErrInvalid)
	require.ErrorContains(t, err, "1048576 bytes exceeds ZooKeeper's limit of 1048575")
	for err = dcs.ErrAmbiguous; errors.Is(err, dcs.ErrAmbiguous); { // may time out on a busy host
		_, err = dcs.Put(within(t, testTimeout), s, "/k", make([]byte, most))
	}
	require.NoError(t, err)
	kv, err := s.Get(t.Context(), "/k")
	require.NoError(t, err)
	require.Len(t, kv.Value, most)
	_, err = dcs.Create(t.Context(), s, "/l", nil, "0x7fffffffffffffff")
	requireOnly(t, err, dcs.ErrInvalid)
	_, err = dcs.CompareAndSwap(t.Context(), s, "/k", 1<<63, nil, "")
	requireOnly(t, err, dcs.ErrConflict)
}

// TestRenewalsDoNotDisturbWrites renews a session continuously while keys are written in it, and
// verifies that all writes and renewals succeed.
func TestRenewalsDoNotDisturbWrites(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	s := open(t, sharedServerConfig(t))
	session, err := s.NewSession(t.Context(), time.Hour)
	require.NoError(t, err)
	const writers, each = 4, 30
	var (
		wg   sync.WaitGroup
		errs [writers]error
	)
	for i := range writers {
		wg.Go(func() {
			key := fmt.Sprintf("/a/%d", i)
			for n := 0; n < each && errs[i] == nil; n++ {
				_, errs[i] = s.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Session: session.ID()}}})
			}
		})
	}
	for range each {
		require.NoError(t, session.Renew(t.Context()))
	}
	wg.Wait()
	require.NoError(t, errors.Join(errs[:]...))
}

// TestCloseUnderLoad closes stores while calls are in progress at every stage.
func TestCloseUnderLoad(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	cfg := sharedServerConfig(t)
	for range 20 {
		s := open(t, cfg)
		session, err := s.NewSession(t.Context(), time.Hour)
		require.NoError(t, err)
		var wg sync.WaitGroup
		var done atomic.Int64
		for i := range 12 {
			wg.Go(func() {
				var err error
				for err == nil {
					switch key := fmt.Sprintf("/a/%d", i); i % 4 {
					case 0:
						_, err = dcs.Put(t.Context(), s, key, nil)
					case 1:
						_, err = s.List(t.Context(), "/")
					case 2:
						_, err = s.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Session: session.ID()}}})
					default:
						err = session.Renew(t.Context())
					}
					done.Add(1)
				}
			})
		}
		require.Eventually(t, func() bool { return done.Load() > 50 }, testTimeout, time.Millisecond)
		require.NoError(t, s.Close())
		wg.Wait()
	}
}

// TestCloseLeavesNoGoroutine inspects all goroutines, so it cannot run in parallel.
func TestCloseLeavesNoGoroutine(t *testing.T) {
	server := testbed.StartZooKeeper(t, longSessions)
	for range 3 {
		s, err := zk.Open(t.Context(), zk.Config{Servers: []string{server.Address()}, Username: "u", Password: "p", DialTimeout: slowDial})
		require.NoError(t, err)
		session, err := s.NewSession(t.Context(), time.Minute)
		require.NoError(t, err)
		_, err = s.NewSession(t.Context(), time.Minute)
		require.NoError(t, err)
		require.NoError(t, session.Renew(t.Context()))
		<-s.Watch(t.Context(), "/")
		require.NoError(t, session.Close(t.Context()))
		require.NoError(t, s.Close())
		// The last goroutine may still be exiting.
		require.Eventually(t, func() bool { return len(leftovers()) == 0 }, testTimeout, time.Millisecond,
			"leaked goroutines:\n%s", strings.Join(leftovers(), "\n\n"))
	}
}

// leftovers returns the stacks of the goroutines that belong to a store.
func leftovers() []string {
	stacks := make([]byte, 1<<20)
	stacks = stacks[:runtime.Stack(stacks, true)]
	var left []string
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		for _, owner := range []string{"go-zookeeper/zk", "pghad/dcs/zk."} {
			if strings.Contains(stack, owner) && !strings.Contains(stack, "leftovers") && !strings.Contains(stack, "testing.(*T)") {
				left = append(left, stack)
				break
			}
		}
	}
	return left
}

// TestSessionBuffers verifies that the buffers of a session's connection fit every transaction that
// the store accepts.
func TestSessionBuffers(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	s := open(t, zk.Config{Servers: []string{testbed.StartZooKeeper(t).Address()}})
	session, err := s.NewSession(t.Context(), 30*time.Second)
	require.NoError(t, err)
	write := func(keys int) error {
		var txn dcs.Txn
		for i := range keys {
			txn.Then = append(txn.Then, dcs.Op{Key: fmt.Sprintf("/a/b/%d", i), Session: session.ID()})
		}
		_, err := s.Commit(t.Context(), txn)
		return err
	}
	require.NoError(t, write(1700), "the response to a creation is short")
	require.NoError(t, write(1500))
	require.ErrorIs(t, write(1700), dcs.ErrInvalid)
	_, err = dcs.Create(t.Context(), s, "/a/b/large", make([]byte, zk.MaxPacket-500), session.ID())
	require.NoError(t, err)
}
