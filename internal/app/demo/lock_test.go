package demo

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestLockTracker(t *testing.T) {
	t.Parallel()
	const none = -1
	a, b := clusterview.View{Leader: "a", Term: 1}, clusterview.View{Leader: "b", Term: 2}
	down := errors.New("no answer")
	type observation struct {
		view clusterview.View
		err  error
	}
	tests := map[string]struct {
		observations []observation // one per second
		since        int           // seconds
		moved        bool
	}{
		"held throughout":               {observations: []observation{{view: a}, {view: a}, {view: a}}, since: 0},
		"not long enough":               {observations: []observation{{view: a}, {view: a}}, since: none},
		"no leader at first":            {observations: []observation{{}, {}, {view: a}, {view: a}, {view: a}}, since: 2},
		"stale lock expires":            {observations: []observation{{view: a}, {view: a}, {}, {view: a}, {view: a}, {view: a}}, since: 3},
		"a store error resets the time": {observations: []observation{{view: a}, {err: down}, {view: a}, {view: a}, {view: a}}, since: 2},
		"lock held without a term":      {observations: []observation{{view: clusterview.View{View: view.View{Leader: "a"}}}, {view: a}, {view: a}, {view: a}}, since: 1},
		"another node":                  {observations: []observation{{view: a}, {view: b}}, moved: true, since: none},
		"another node after a while":    {observations: []observation{{}, {err: down}, {view: b}}, moved: true, since: none},
		"another node without a term":   {observations: []observation{{view: clusterview.View{View: view.View{Leader: "b"}}}}, moved: true, since: none},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := lockTracker{leader: "a", need: 2 * time.Second}
			var err error
			for i, observation := range test.observations {
				if err = h.observe(observation.view, observation.err, time.Duration(i)*time.Second); err == nil {
					require.Equal(t, len(test.observations)-1, i, "must not succeed before the last observation")
				}
			}
			_, final := errors.AsType[testbed.FinalError](err)
			require.Equal(t, test.moved, final)
			require.Equal(t, test.moved, errors.Is(err, errLeaderChanged))
			require.Equal(t, test.since != none, err == nil, "%v", err)
			if err == nil {
				require.Equal(t, time.Duration(test.since)*time.Second, h.since)
			}
		})
	}
}
