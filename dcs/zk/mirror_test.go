package zk_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/zk"
)

// TestWatchesAreShared verifies that repeatedly opening and closing a watch sets only one ZooKeeper
// watch, because the client retains each until it fires.
func TestWatchesAreShared(t *testing.T) {
	t.Parallel()
	f := &fakeServer{}
	s := open(t, zk.Config{Servers: []string{startFake(t, f)}})
	for range 50 {
		ctx, cancel := context.WithCancel(t.Context())
		updates := s.Watch(ctx, "/a/b/")
		require.Empty(t, (<-updates).KVs)
		cancel()
		_, open := <-updates
		require.False(t, open)
	}
	lists := 0
	for _, op := range f.ops() {
		if op == opList {
			lists++
		}
	}
	require.Equal(t, 1, lists)
	_, err := s.List(t.Context(), "/a/b/")
	require.NoError(t, err)
	require.Equal(t, int32(opList), f.ops()[len(f.ops())-1], "List must bypass the cache")
}

// TestWatchReportsDisconnectOnce stops the server and verifies that the watch delivers only one
// error.
func TestWatchReportsDisconnectOnce(t *testing.T) {
	t.Parallel()
	f := &fakeServer{}
	s := open(t, zk.Config{Servers: []string{startFake(t, f)}})
	ctx, cancel := context.WithCancel(t.Context())
	updates := s.Watch(ctx, "/")
	require.Empty(t, (<-updates).KVs)
	f.stop()
	u := await(t, updates, func(u dcs.Update) bool { return u.Err != nil })
	requireOnly(t, u.Err, dcs.ErrUnavailable)
	require.NoError(t, sleep(t.Context(), 3*zk.MinDialWait))
	select {
	case u := <-updates:
		require.Fail(t, "unexpected second update", "%v", u)
	default:
	}
	cancel()
	_, open := <-updates
	require.False(t, open)
}
