package hatest_test

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/hatest"
)

// keyPairs counts a reader's observations of two keys that are always written in one transaction.
type keyPairs struct{ seen, torn int }

// observe records one observation and asserts that neither key has an older value than before.
func (p *keyPairs) observe(t *testing.T, kvs []dcs.KV, last map[string]int) {
	for _, kv := range kvs {
		n, err := strconv.Atoi(string(kv.Value))
		assert.NoError(t, err)
		assert.GreaterOrEqual(t, n, last[kv.Key], "%s went backward", kv.Key)
		last[kv.Key] = n
	}
	p.seen++
	if last["/pair/a"] != last["/pair/b"] {
		p.torn++
	}
}

func observeKeyPairs(t *testing.T, torn float64) (lists, watches keyPairs) {
	t.Helper()
	agent := func(ctx context.Context, env hatest.Env) error {
		if env.Name == "writer" {
			for n := 1; ctx.Err() == nil; n++ {
				value := []byte(strconv.Itoa(n))
				_, _ = env.Store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: "/pair/a", Value: value}, {Key: "/pair/b", Value: value}}})
			}
			return ctx.Err()
		}
		if env.Name == "watcher" {
			last := map[string]int{}
			for u := range env.Store.Watch(ctx, "/pair/") {
				watches.observe(t, u.KVs, last)
			}
			return ctx.Err()
		}
		last := map[string]int{}
		for ctx.Err() == nil {
			if kvs, err := env.Store.List(ctx, "/pair/"); err == nil {
				lists.observe(t, kvs, last)
			}
		}
		return ctx.Err()
	}
	cfg := hatest.Config{Seed: 1, Hosts: []string{"writer", "lister", "watcher"}, Agent: agent, Network: hatest.Network{Torn: torn}}
	hatest.Run(t, cfg, func(w *hatest.World) {
		w.Start()
		w.RunFor(10 * time.Second)
	})
	return lists, watches
}

// TestTornLists verifies that Network.Torn makes lists and watch updates non-atomic, as in
// ZooKeeper, while each key stays monotonic and runs stay deterministic.
func TestTornLists(t *testing.T) {
	lists, watches := observeKeyPairs(t, 0)
	require.NotZero(t, lists.seen)
	require.NotZero(t, watches.seen)
	require.Zero(t, lists.torn+watches.torn)

	lists, watches = observeKeyPairs(t, 0.5)
	require.NotZero(t, lists.torn)
	require.NotZero(t, watches.torn)
	again, watchedAgain := observeKeyPairs(t, 0.5)
	require.Equal(t, lists, again)
	require.Equal(t, watches, watchedAgain)
}
