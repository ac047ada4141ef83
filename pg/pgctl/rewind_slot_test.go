package pgctl_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func TestRejoinWithoutConnectionSlot(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for then, clones := range map[pgctl.RejoinThen]bool{pgctl.RejoinClone: true, pgctl.RejoinAlert: false} {
		t.Run(string(then), func(t *testing.T) {
			t.Parallel()
			a, b := diverge(t, keepWAL, func(cfg *pgctl.Config) {
				cfg.Parameters["superuser_reserved_connections"] = "29" // the controller's session takes the last slot
				cfg.Rejoin.Then = then
			})
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			_, err := a.Rewind(a.ctx(), b.up("a"))
			require.ErrorContains(t, err, "connection slots")
			require.NotErrorIs(t, err, pg.ErrIncompleteCopy)
			if !clones {
				require.NotErrorIs(t, err, pg.ErrRewindImpossible)
				return
			}
			require.ErrorIs(t, err, pg.ErrRewindImpossible)
			_, err = a.Clone(a.ctx(), b.up("a"))
			require.NoError(t, err)
			require.NoError(t, a.StartStandby(a.ctx(), b.up("a")))
			a.awaitStreaming(b)
		})
	}
}
