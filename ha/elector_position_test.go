package ha_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/pg"
)

// unusableVoter is a server that cannot be fenced, and whose files can be read.
type unusableVoter struct {
	*voter

	status pg.Status
	cause  error
}

func (unusableVoter) Supports(pg.Feature) bool                    { return true }
func (v unusableVoter) Fence(context.Context) error               { return v.cause }
func (v unusableVoter) Status(context.Context) (pg.Status, error) { return v.status, nil }
func (v unusableVoter) Follow(context.Context, pg.Upstream) error { return v.cause }

func (v unusableVoter) StoppedPosition(context.Context) (pg.Position, pg.Lineage, error) {
	if !v.stopped {
		return pg.Position{}, pg.Lineage{}, fmt.Errorf("%w: the server was not stopped", pg.ErrNotFenced)
	}
	return v.position, pg.Lineage{Timeline: v.position.Timeline}, nil
}

func TestVoteFromFiles(t *testing.T) {
	t.Parallel()
	exited := pg.Status{Process: pg.ProcessCrashed, Health: pg.HealthDead}
	for name, c := range map[string]struct {
		status  pg.Status
		cause   error
		reached pg.LSN
		refusal error
	}{
		"the server does not start":   {status: exited, cause: pg.ErrPortInUse},
		"the server rejects sessions": {status: pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown}, cause: pg.ErrRefused},
		"the server is in recovery":   {status: pg.Status{Process: pg.ProcessStarting, Health: pg.HealthUnknown}, cause: context.DeadlineExceeded, refusal: context.DeadlineExceeded},
		"the data is damaged":         {status: exited, cause: pg.ErrCorrupt, refusal: pg.ErrCorrupt},
		"the data was rolled back":    {status: exited, cause: pg.ErrPortInUse, reached: 6, refusal: ha.ErrRolledBack},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 5, "c": 5})
			defer b.close()
			require.NoError(t, b.memories["b"].Update(func(s *localstate.LocalState) { s.Published = pg.Position{Timeline: 3, LSN: c.reached} }))
			var err error
			b.electors["b"], err = ha.NewElector(ha.ElectorConfig{
				Store: b.store, Locker: b.lockers[0], Keys: b.keys, Postgres: unusableVoter{b.voters["b"], c.status, c.cause}, Memory: b.memories["b"], Name: "b",
				Priority: 100, Rand: rand.NewChaCha8([32]byte{}),
			})
			require.NoError(t, err)
			_, err = b.step("c") // opens the election
			require.NoError(t, err)
			_, err = b.step("b")
			require.ErrorIs(t, err, c.refusal)
			if c.refusal != nil {
				require.Empty(t, b.records().Votes)
				return
			}
			winner, _ := b.play("c", "b")
			require.Equal(t, "c", winner, "a node without a server must rank last")
		})
	}
}
