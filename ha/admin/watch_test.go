package admin_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// watched is a fixture with a running admin.Watch, whose store can fail.
type watched struct {
	*hatest.Fixture
	t      *testing.T
	down   atomic.Bool
	writer dcs.Store
	events chan string
}

// withWatch runs a test in a bubble. The test calls start after it has prepared the store.
func withWatch(t *testing.T, test func(t *testing.T, w *watched)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := hatest.NewFixture(hatest.FixtureConfig{})
		defer f.Close()
		test(t, &watched{Fixture: f, t: t, writer: f.Store.Client("writer"), events: make(chan string, 100)})
	})
}

func (w *watched) start(cluster string) {
	store := failingStore{w.Store.Client("tool"), &w.down}
	go func() {
		for e, err := range admin.Watch(w.t.Context(), admin.Target{Store: store, Cluster: cluster, Clock: w.Clock}) {
			w.events <- describeEvent(e, err)
		}
	}()
}

// failingStore delivers errors instead of updates while it is down.
type failingStore struct {
	dcs.Store
	down *atomic.Bool
}

func (s failingStore) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	out := make(chan dcs.Update)
	go func() {
		defer close(out)
		for update := range s.Store.Watch(ctx, prefix) {
			if s.down.Load() {
				update = dcs.Update{Err: dcs.ErrUnavailable}
			}
			out <- update
		}
	}()
	return out
}

func describeEvent(e admin.Event, err error) string {
	if err != nil {
		return "error"
	}
	text := strings.TrimSpace(e.Cluster + " " + string(e.Kind))
	if e.From.ID != 0 {
		text += fmt.Sprintf(" %s%d", e.From.Primary, e.From.ID)
	}
	if e.To.ID != 0 {
		text += fmt.Sprintf(" %s%d %s", e.To.Primary, e.To.ID, e.Cause)
	}
	if e.PossibleLoss {
		text += " loss"
	}
	if e.Kind == admin.EventHealthChanged {
		text += fmt.Sprint(" ", e.View.Verdict.Code, " ", e.View.Health.Healthy)
	}
	return text
}

// expect requires exactly these events since the last call.
func (w *watched) expect(want ...string) {
	w.t.Helper()
	synctest.Wait()
	var got []string
	for len(w.events) > 0 {
		got = append(got, <-w.events)
	}
	require.Equal(w.t, want, got)
}

func (w *watched) commit(ops ...dcs.Op) {
	w.t.Helper()
	_, err := w.writer.Commit(w.t.Context(), dcs.Txn{Then: ops})
	require.NoError(w.t, err)
}

// history returns the write of a cluster's history, which starts with the fixture's first term.
func history(cluster, origin string, terms ...stored.Term) dcs.Op {
	first := stored.Term{ID: 1, Primary: "a", Timeline: 1, Origin: origin}
	return dcs.Op{Key: "/service/" + cluster + "/history", Value: stored.Encode(append(stored.History{first}, terms...))}
}

// copyTo writes the fixture's records under another name, with the given history.
func (w *watched) copyTo(cluster string, history dcs.Op) {
	w.t.Helper()
	kvs, err := w.writer.List(w.t.Context(), w.Keys.Prefix())
	require.NoError(w.t, err)
	ops := []dcs.Op{history}
	for _, kv := range kvs {
		if kv.Key != w.Keys.History() {
			ops = append(ops, dcs.Op{Key: strings.Replace(kv.Key, "fixture", cluster, 1), Value: kv.Value})
		}
	}
	w.commit(ops...)
}

func (w *watched) remove(cluster string) {
	w.t.Helper()
	kvs, err := w.writer.List(w.t.Context(), "/service/"+cluster+"/")
	require.NoError(w.t, err)
	var ops []dcs.Op
	for _, kv := range kvs {
		ops = append(ops, dcs.Op{Key: kv.Key, Delete: true})
	}
	w.commit(ops...)
}

// reserved returns a term whose promotion has not finished.
func reserved(id uint64, primary string, cause stored.Cause) stored.Term {
	return stored.Term{ID: id, Primary: primary, Cause: cause, Timeline: 2, Parent: 1}
}

func promoted(id uint64, primary string, cause stored.Cause) stored.Term {
	term := reserved(id, primary, cause)
	term.SwitchAt = 100
	return term
}

func TestWatchReportsClusters(t *testing.T) {
	withWatch(t, func(_ *testing.T, w *watched) {
		w.commit(dcs.Op{Key: "/service/patroni/initialize"}, dcs.Op{Key: "/service/fixture"}, dcs.Op{Key: "/service2/x/quorum"})
		failover := promoted(2, "b", stored.CauseFailover)
		w.copyTo("old", history("old", "x", failover))
		w.start("")
		w.expect("fixture appeared", "old appeared", "synced")
		w.copyTo("new", history("new", "y", failover))
		w.expect("new appeared", "new failover a1 b2 failover")

		w.remove("old")
		w.expect("old disappeared")
		w.copyTo("old", history("old", "x", failover, stored.Term{ID: 3, Primary: "b", Cause: stored.CauseRebuilt}))
		w.expect("old appeared", "old new_term b2 b3 rebuilt")

		w.copyTo("old", history("old", "another cluster", failover))
		w.expect("old disappeared", "old appeared", "old failover a1 b2 failover")
	})
}

func TestWatchOfOneCluster(t *testing.T) {
	withWatch(t, func(_ *testing.T, w *watched) {
		w.copyTo("fixture2", history("fixture2", "x"))
		w.start("fixture")
		w.expect("fixture appeared", "synced")
	})
}

func TestWatchReportsTerms(t *testing.T) {
	withWatch(t, func(_ *testing.T, w *watched) {
		var terms []stored.Term
		begin := func(more ...stored.Term) {
			terms = append(terms, more...)
			w.commit(history("fixture", "x", terms...))
		}
		begin()
		w.start("")
		w.expect("fixture appeared", "synced")

		begin(reserved(2, "b", stored.CauseSwitchover))
		w.expect()
		terms[0].SwitchAt = 100
		begin()
		w.expect("fixture switchover a1 b2 switchover")

		neverPromoted := reserved(3, "a", stored.CauseOperator)
		neverPromoted.Loss = &record.Loss{Unknown: true}
		begin(neverPromoted)
		w.expect()
		begin(promoted(4, "c", stored.CauseFailover), promoted(5, "c", stored.CauseFailover), promoted(6, "a", stored.CauseReplaced))
		w.expect("fixture failover b2 c4 failover loss", "fixture new_term c4 c5 failover", "fixture new_term c5 a6 replaced")
	})
}

func TestWatchCatchesUpAfterAnOutage(t *testing.T) {
	withWatch(t, func(_ *testing.T, w *watched) {
		w.commit(history("fixture", "x"))
		w.start("")
		w.expect("fixture appeared", "synced")
		w.down.Store(true)
		w.commit(history("fixture", "x", promoted(2, "b", stored.CauseFailover), promoted(3, "a", stored.CauseFailover)))
		w.expect("error")
		w.down.Store(false)
		w.commit(dcs.Op{Key: "/service/wakes-the-watch"})
		w.expect("fixture failover a1 b2 failover", "fixture failover b2 a3 failover", "synced")
	})
}

func TestWatchDoesNotReplayARepairedHistory(t *testing.T) {
	withWatch(t, func(_ *testing.T, w *watched) {
		w.commit(dcs.Op{Key: w.Keys.History(), Value: []byte("corrupt")})
		w.start("")
		w.expect("fixture appeared", "synced")
		w.commit(history("fixture", "x", promoted(2, "b", stored.CauseFailover)))
		w.expect("fixture health_changed accepting true")
	})
}

func TestWatchReportsHealthButNotPositions(t *testing.T) {
	withWatch(t, func(_ *testing.T, w *watched) {
		w.start("")
		w.expect("fixture appeared", "synced")
		status := w.Records().Status.Value
		status.Flushed += 1000
		w.commit(dcs.Op{Key: w.Keys.Status(), Value: stored.Encode(status)})
		w.expect()
		w.Crash("c")
		w.Advance(time.Minute)
		w.expect("fixture health_changed accepting false")
		w.Crash("a")
		w.Advance(time.Minute)
		w.expect("fixture leader_lost a1", "fixture health_changed nobody false")
	})
}

func TestWatchDoesNotReportAHandoverAsALostLeader(t *testing.T) {
	withWatch(t, func(t *testing.T, w *watched) {
		w.start("")
		w.expect("fixture appeared", "synced")
		isLostAfter := func(phase record.SwitchoverPhase) bool {
			w.commit(dcs.Op{Key: w.Keys.Leader(), Delete: true}, dcs.Op{Key: w.Keys.SwitchoverState(), Value: []byte(phase)})
			synctest.Wait()
			var got []string
			for len(w.events) > 0 {
				got = append(got, <-w.events)
			}
			return slices.Contains(got, "fixture leader_lost a1")
		}
		require.False(t, isLostAfter(record.SwitchoverCommitted))
		require.True(t, isLostAfter(record.SwitchoverFailed))
	})
}

func TestWatchEnds(t *testing.T) {
	withWatch(t, func(t *testing.T, w *watched) {
		errorsOf := func(ctx context.Context, target admin.Target, onEvent func()) (errs []error) {
			for _, err := range admin.Watch(ctx, target) {
				if err != nil {
					errs = append(errs, err)
				}
				onEvent()
			}
			return errs
		}
		for _, target := range []admin.Target{{}, {Store: w.writer, Namespace: "/"}, {Store: w.writer, Cluster: "No Name"}} {
			errs := errorsOf(t.Context(), target, func() {})
			require.Len(t, errs, 1)
			require.ErrorIs(t, errs[0], dcs.ErrInvalid)
		}
		target := admin.Target{Store: w.writer}
		for range admin.Watch(t.Context(), target) {
			break
		}
		ctx, cancel := context.WithCancel(t.Context())
		require.Empty(t, errorsOf(ctx, target, cancel))
		errs := errorsOf(t.Context(), target, func() { require.NoError(t, w.writer.Close()) })
		require.Len(t, errs, 1)
		require.ErrorIs(t, errs[0], dcs.ErrClosed)
	})
}
