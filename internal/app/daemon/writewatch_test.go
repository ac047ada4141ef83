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

// ailingStore answers every write with the given error.
type ailingStore struct {
	dcs.Store
	err error
}

func (s *ailingStore) Commit(context.Context, dcs.Txn) (dcs.Revision, error) { return 0, s.err }

func (s *ailingStore) NewSession(context.Context, time.Duration) (dcs.Session, error) {
	return nil, s.err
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
