package daemon

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

func codesOf(warnings []pg.Warning) []string {
	codes, _ := warn.Split(warnings)
	return codes
}

// ailingStore reports the given warnings, and answers every write with the given error.
type ailingStore struct {
	dcs.Store
	warnings []dcs.Warning
	err      error
}

func (s *ailingStore) Health(context.Context, string) ([]dcs.Warning, error) { return s.warnings, nil }

func (s *ailingStore) Commit(context.Context, dcs.Txn) (dcs.Revision, error) { return 0, s.err }

func (s *ailingStore) NewSession(context.Context, time.Duration) (dcs.Session, error) {
	return nil, s.err
}

func TestStoreWarnings(t *testing.T) {
	t.Parallel()
	const original = "advice for an external etcd"
	cfg := load(t, t.TempDir())
	store := &ailingStore{}
	for _, code := range []string{"full", "size", "compaction", "corrupt", "silent x"} {
		store.warnings = append(store.warnings, dcs.Warning{Code: code, Text: original})
	}
	external, err := storeWarnings(t.Context(), cfg, store, false)
	require.NoError(t, err)
	require.Equal(t, []string{"store_read_only", "store", "store", "store_read_only", "store_member_down"}, codesOf(external))
	require.Equal(t, original, external[0].Text)
	require.Equal(t, []string{"store", "store", "store", "store", "store_member_down"}, codesOf(storeProblems(external, false)))
	require.Len(t, withoutRepeatedRefusal(external), 4)

	embedded, err := storeWarnings(t.Context(), cfg, store, true)
	require.NoError(t, err)
	require.Equal(t, []string{"store_read_only", "store", "store_read_only", "store_member_down"}, codesOf(embedded))
	require.NotEqual(t, original, embedded[0].Text)
	require.NotEqual(t, original, embedded[1].Text)
	require.Equal(t, []string{"store", "store", "store"}, codesOf(storeProblems(embedded, true)))
}

func TestWriteWatch(t *testing.T) {
	t.Parallel()
	const ttl = 10 * time.Second
	now := time.Now()
	store := &ailingStore{}
	watch := &writeWatch{Store: store, now: func() time.Time { return now }}
	commit := func(op dcs.Op, err error) {
		store.err = err
		_, got := watch.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{op}})
		require.Equal(t, err, got)
	}
	status := func() ha.NodeStatus { return ha.NodeStatus{ReadAt: now, Timing: ha.Timing{TTL: ttl}} }
	put, deletion := dcs.Op{Key: "/k"}, dcs.Op{Key: "/k", Delete: true}

	commit(put, dcs.ErrAmbiguous)
	now = now.Add(ttl)
	require.Empty(t, watch.warnings(status()), "a single failure")
	commit(deletion, nil)
	commit(put, dcs.ErrConflict)
	require.Empty(t, watch.warnings(status()), "a conflict is no failure")
	store.err = dcs.ErrUnavailable
	_, err := watch.NewSession(t.Context(), ttl)
	require.Error(t, err)
	store.err = nil
	_, err = watch.NewSession(t.Context(), ttl)
	require.NoError(t, err)
	require.Equal(t, []string{"store_read_only"}, codesOf(watch.warnings(status())))

	outage := status()
	outage.StoreErr = "timeout"
	require.Empty(t, watch.warnings(outage))
	stale := status()
	stale.ReadAt = now.Add(-ttl)
	require.Empty(t, watch.warnings(stale))

	commit(put, nil)
	require.Empty(t, watch.warnings(status()))
	commit(put, dcs.ErrDenied)
	require.Empty(t, watch.warnings(status()), "a success restarts the period")
}
