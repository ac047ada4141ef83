package follow_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// TestPausesBetweenCopies verifies the backoff between failed copies. The first retries are
// immediate if the failure may be transient.
func TestPausesBetweenCopies(t *testing.T) {
	t.Parallel()
	broken := errors.New("broken pipe")
	for name, c := range map[string]struct {
		how      follow.Action
		replaced bool
		err      error
		prompt   int // attempts before the backoff starts
	}{
		"clone that replaces data":         {follow.Clone, true, broken, 0},
		"clone with a full disk":           {follow.Clone, false, &pg.FaultError{Kind: pg.ErrDiskFull, Err: broken}, 0},
		"clone from an unreachable server": {follow.Clone, false, &pg.FaultError{Kind: pg.ErrUnreachable, Err: broken}, 2},
		"a rewind":                         {follow.Rewind, true, broken, 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			state := follow.State{}
			view := follow.View{Now: time.Unix(0, 0), Timing: timing.Timing{}.Defaults(), Data: role.DataNone, Upstream: server("b")}
			var pauses []time.Duration
			for range 6 {
				state.Copies.Fail(follow.Failure{At: view.Now, How: c.how, Replaced: c.replaced, Err: c.err}, view.Timing)
				failed := view.Now
				for state.StepStandby(view).Action == follow.Backoff {
					view.Now = view.Now.Add(100 * time.Millisecond)
				}
				if pause := view.Now.Sub(failed); pause > 0 {
					pauses = append(pauses, pause)
				}
			}
			require.Len(t, pauses, 6-c.prompt)
			require.IsNonDecreasing(t, pauses)
			require.Greater(t, pauses[len(pauses)-1], pauses[0])
		})
	}
}
