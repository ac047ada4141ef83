package rejoin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/pg"
)

// former returns the view of a former primary on timeline 3. The new primary switched to timeline 4
// at 0/5000148.
func former(at pg.LSN) rejoin.View {
	return rejoin.View{
		HasData: true, Own: pg.Position{Timeline: 3, LSN: at},
		Remote:   pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 1, At: 0x1000}, {Timeline: 3, At: 0x5000148}}},
		Expected: 4, Checkpointed: 4, Recorded: true, CanAskPrimary: true,
	}
}

func TestDecide(t *testing.T) {
	t.Parallel()
	const within, past = pg.LSN(0x5000148), pg.LSN(0x5000149)
	for name, c := range map[string]struct {
		at     pg.LSN
		change func(*rejoin.View)
		want   rejoin.Action
	}{
		"contained up to the switch":              {within, func(*rejoin.View) {}, rejoin.Follow},
		"on the primary's timeline":               {0x9000000, func(v *rejoin.View) { v.Own.Timeline = 4 }, rejoin.Follow},
		"one byte past the switch":                {past, func(v *rejoin.View) { v.MayDiscardData = true }, rejoin.Rewind},
		"on an unknown timeline":                  {within, func(v *rejoin.View) { v.Own.Timeline, v.MayDiscardData = 2, true }, rejoin.Rewind},
		"diverged, the copy may be needed":        {past, func(*rejoin.View) {}, rejoin.Ask},
		"diverged, not a recorded member":         {past, func(v *rejoin.View) { v.Recorded = false }, rejoin.Rewind},
		"diverged while an election is open":      {past, func(v *rejoin.View) { v.MayDiscardData, v.ElectionOpen = true, true }, rejoin.Wait},
		"rewind is impossible":                    {past, func(v *rejoin.View) { v.MayDiscardData, v.NoRewind = true, "no common ancestor" }, rejoin.Clone},
		"rewind is impossible and copy needed":    {past, func(v *rejoin.View) { v.NoRewind = "no common ancestor" }, rejoin.Ask},
		"primary has not checkpointed":            {past, func(v *rejoin.View) { v.MayDiscardData, v.Checkpointed = true, 3 }, rejoin.Wait},
		"primary not on its timeline yet":         {within, func(v *rejoin.View) { v.Remote.Timeline = 3 }, rejoin.Wait},
		"primary on a timeline of another term":   {within, func(v *rejoin.View) { v.Expected = 5 }, rejoin.Wait},
		"contained, and the WAL it needs is gone": {within, func(v *rejoin.View) { v.NoStream, v.MayDiscardData = "removed", true }, rejoin.Clone},
		"WAL is gone, the copy may be needed":     {within, func(v *rejoin.View) { v.NoStream = "removed" }, rejoin.Ask},
		"same timeline ID, different start": {0x9000000, func(v *rejoin.View) {
			v.Own.Timeline, v.Recorded, v.Lineage = 4, false, pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: 0x5000100}}}
		}, rejoin.Clone},
		"same timeline ID, same start": {0x9000000, func(v *rejoin.View) {
			v.Own.Timeline, v.Lineage = 4, pg.Lineage{Timeline: 4, History: pg.History{{Timeline: 3, At: 0x5000148}}}
		}, rejoin.Follow},
		"no data":                        {0, func(v *rejoin.View) { v.HasData = false }, rejoin.Clone},
		"no data, primary not there yet": {0, func(v *rejoin.View) { v.HasData, v.Expected = false, 5 }, rejoin.Wait},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			v := former(c.at)
			c.change(&v)
			plan := rejoin.Decide(v)
			require.Equal(t, c.want, plan.Action, plan.String())
			require.NotEmpty(t, plan.Why)
		})
	}
}

// TestForeseen verifies that the predicted lineage matches the one after the promotion.
func TestForeseen(t *testing.T) {
	t.Parallel()
	standby := pg.Lineage{Timeline: 3, History: pg.History{{Timeline: 1, At: 0x1000}}}
	end := pg.Position{Timeline: 3, LSN: 0x5000148}
	next, known := rejoin.Foreseen(standby, 4, end)
	require.True(t, known)
	require.Equal(t, former(0).Remote, next)
	require.Len(t, standby.History, 1)

	for name, elsewhere := range map[string]pg.Timeline{"before": 2, "beyond": 4} {
		_, known = rejoin.Foreseen(pg.Lineage{Timeline: elsewhere}, 5, end)
		require.False(t, known, "a standby on a timeline %s the end of WAL", name)
	}
	_, known = rejoin.Foreseen(standby, 3, end)
	require.False(t, known, "no new timeline")
}

func TestProgramThatNeverAsksLearnsHow(t *testing.T) {
	view := former(0x5000149)
	require.NotContains(t, rejoin.Decide(view).Why, "ha.Spares")
	view.CanAskPrimary = false
	require.Equal(t, rejoin.Ask, rejoin.Decide(view).Action)
	require.Contains(t, rejoin.Decide(view).Why, "ha.Spares")
}
