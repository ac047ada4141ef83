package safeguard_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func at(timeline pg.Timeline, lsn pg.LSN) pg.Position {
	return pg.Position{Timeline: timeline, LSN: lsn}
}

func committedAt(term uint64, p pg.Position) localstate.Committed {
	return localstate.Committed{Term: term, Position: p, Digest: "digest"}
}

// formerPrimary returns the facts of a node that wrote timeline 1 up to 300 in term 2, and knows that
// it is committed up to 100. A lossless election has started timeline 2 at 200 in term 3.
func formerPrimary() safeguard.Facts {
	f := nodeB(cluster("ours", failover, failover))
	term := &f.Records.History.Value[2]
	term.Timeline, term.Parent, term.SwitchAt = 2, 1, 200
	f.State.Committed = committedAt(2, at(1, 100))
	f.WAL = safeguard.WAL{
		End: at(1, 300), Lineage: pg.Lineage{Timeline: 1}, AtEnd: safeguard.Different, AtCommitted: safeguard.Same,
		Upstream: pg.Remote{Lineage: pg.Lineage{Timeline: 2, History: pg.History{{Timeline: 1, At: 200}}}, Flushed: 900},
	}
	return f
}

// TestDiscard starts with a former primary that may be rewound, and changes one fact at a time.
func TestDiscard(t *testing.T) {
	t.Parallel()
	type (
		facts   = safeguard.Facts
		changes = []func(*facts)
	)
	const automatic, ordered, preserved = "automatic", "ordered", "preserved"
	loss := func(cause stored.Cause, published pg.LSN, doubtful ...quorum.Member) func(*facts) {
		return func(f *facts) {
			term := &f.Records.History.Value[2]
			term.Cause, term.Loss = cause, &record.Loss{Published: at(1, published), Doubtful: doubtful}
		}
	}
	demoted := func(end pg.LSN, shipped bool) func(*facts) {
		return func(f *facts) {
			f.Records = standby("ours")
			f.Records.Quorum.Value.Standby.End, f.Records.Quorum.Value.Standby.Shipped = at(1, end), shipped
		}
	}
	var (
		doubtful       = loss(failover, 250, quorum.Member{Node: "c"})
		committedLater = func(f *facts) { f.State.Committed, f.WAL.AtCommitted = committedAt(2, at(1, 250)), safeguard.Different }
		behind         = func(f *facts) { f.WAL.End, f.WAL.AtEnd = at(1, 150), safeguard.Same }
		recycled       = func(f *facts) { f.WAL.AtEnd, f.WAL.AtCommitted = safeguard.Removed, safeguard.Removed }
		unproven       = func(f *facts) { f.State.Committed, f.State.Unproven = localstate.Committed{}, true }
		corrupt        = func(f *facts) { f.WAL.End, f.WAL.AtEnd = pg.Position{}, safeguard.Removed }
		standbyCluster = func(f *facts) { f.Records, f.State.Committed.Term = standby("ours"), 0 }
		laterDoubt     = func(f *facts) {
			f.Records.History.Value = append(f.Records.History.Value,
				stored.Term{ID: 4, Timeline: 3, Parent: 2, SwitchAt: 500, Loss: &record.Loss{Doubtful: []quorum.Member{{Node: "c"}}}})
		}
	)
	for name, c := range map[string]struct {
		changes changes
		want    string
	}{
		"after a lossless election":            {nil, automatic},
		"upstream has recycled the WAL":        {changes{recycled}, automatic},
		"state from an earlier release":        {changes{func(f *facts) { f.State.Committed = localstate.Committed{} }}, automatic},
		"replica that has outlived its slot":   {changes{behind, recycled}, automatic},
		"corrupt data":                         {changes{corrupt}, automatic},
		"disk has lost the committed position": {changes{committedLater, func(f *facts) { f.WAL.End = at(1, 220) }}, automatic},

		"committed past the fork":              {changes{committedLater}, preserved},
		"committed past the fork, WAL removed": {changes{committedLater, recycled}, preserved},
		"other WAL at the committed position":  {changes{func(f *facts) { f.WAL.AtCommitted = safeguard.Different }}, preserved},
		"no election ended the WAL":            {changes{func(f *facts) { f.Records.History.Value[2].SwitchAt = 400 }}, preserved},
		"timeline ID used twice": {changes{recycled, func(f *facts) {
			f.WAL.End, f.State.Committed = at(2, 800), committedAt(3, at(2, 700))
			f.WAL.Lineage = pg.Lineage{Timeline: 2, History: pg.History{{Timeline: 1, At: 210}}}
		}}, preserved},

		"after an election that may have lost commits": {changes{doubtful}, preserved},
		"corrupt data after such an election":          {changes{doubtful, corrupt}, preserved},
		"behind the winner of such an election":        {changes{doubtful, behind, recycled}, automatic},
		"such an election after a lossless one":        {changes{laterDoubt}, automatic},

		"async, within the published position": {changes{committedLater, loss(failover, 250)}, automatic},
		"async, past the published position":   {changes{committedLater, loss(failover, 240)}, preserved},
		"operator allowed the loss":            {changes{committedLater, loss(stored.CauseOperator, 250)}, ordered},
		"operator allowed an unknown loss":     {changes{loss(stored.CauseOperator, 100)}, ordered},
		"commits that the operator never saw":  {changes{committedLater, loss(stored.CauseOperator, 240)}, preserved},

		"unknown origin, diverged":            {changes{unproven}, preserved},
		"unknown origin, operator's failover": {changes{unproven, loss(stored.CauseOperator, 400)}, preserved},
		"copied together with its state":      {changes{func(f *facts) { f.State.Unproven, f.WAL.HasCommitted = true, true }}, automatic},
		"unknown origin, contained":           {changes{unproven, behind}, automatic},
		"unknown origin, WAL removed":         {changes{unproven, behind, recycled}, preserved},

		"failover of the source":               {changes{standbyCluster}, automatic},
		"source rebuilt from a backup":         {changes{committedLater, standbyCluster}, preserved},
		"different WAL that has been removed":  {changes{standbyCluster, recycled, func(f *facts) { f.State.Committed.Refuted = true }}, preserved},
		"demotion that allowed a loss":         {changes{committedLater, demoted(250, false)}, ordered},
		"demotion confirmed WAL that was lost": {changes{demoted(300, true)}, preserved},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := formerPrimary()
			for _, change := range c.changes {
				change(&f)
			}
			byOrder, err := safeguard.Discard(f)
			if c.want == preserved {
				require.ErrorIs(t, err, safeguard.ErrCommitted)
				return
			}
			require.NoError(t, err)
			require.Equal(t, c.want == ordered, byOrder)
		})
	}
}

// TestJudgeByDescent compares a node that has committed (1, 250) in term 2 with stores that have the
// same origin and its terms.
func TestJudgeByDescent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(term *stored.Term)
		want   error
	}{
		"the next term has the position":          {func(t *stored.Term) { t.SwitchAt = 250 }, nil},
		"a copy was taken before the position":    {func(*stored.Term) {}, safeguard.ErrForeign},
		"an election gave the position up":        {func(t *stored.Term) { t.Covers = at(1, 250) }, nil},
		"so did an election of an older release":  {func(t *stored.Term) { t.Loss = &record.Loss{Published: at(1, 260)} }, nil},
		"a copy reports a loss of its own":        {func(t *stored.Term) { t.Loss = &record.Loss{Published: at(1, 210)} }, safeguard.ErrForeign},
		"a restore covers the position":           {func(t *stored.Term) { t.Cause, t.Covers = replaced, at(1, 250) }, nil},
		"a copy was restored":                     {func(t *stored.Term) { t.Cause, t.Covers = replaced, at(1, 210) }, safeguard.ErrForeign},
		"an older release has recorded a restore": {func(t *stored.Term) { t.Cause = replaced }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := formerPrimary()
			f.State.Committed = committedAt(2, at(1, 250))
			c.change(&f.Records.History.Value[2])
			require.ErrorIs(t, safeguard.Judge(f.State, safeguard.Remembered(f.State), f.Records), c.want)

			// A node that has followed those records finds the original store, which is still in term 2.
			original := cluster("ours", failover)
			original.Status.Value.Committed = f.State.Committed.Record()
			visitor := safeguard.Reset(localstate.LocalState{}, "life", f.Records)
			want := c.want
			if want == nil {
				want = safeguard.ErrStale
			}
			require.ErrorIs(t, safeguard.Judge(visitor, safeguard.Remembered(visitor), original), want)
		})
	}
}

// TestUpgradeDoesNotHideAFork verifies that a copy is still recognized after an upgrade has cleared
// the switch points in its history.
func TestUpgradeDoesNotHideAFork(t *testing.T) {
	t.Parallel()
	f := formerPrimary()
	f.Records.History.Value = f.Records.History.Value.Reused(1).With(stored.Term{ID: 4, Timeline: 1, Cause: replaced, Covers: at(2, 900)})
	require.NoError(t, safeguard.Judge(f.State, safeguard.Remembered(f.State), f.Records))
	f.State.Committed = committedAt(2, at(1, 250))
	require.ErrorIs(t, safeguard.Judge(f.State, safeguard.Remembered(f.State), f.Records), safeguard.ErrForeign)
}
