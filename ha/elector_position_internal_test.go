package ha

import (
	"context"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// unobservedVoter is a running server whose health is unknown.
type unobservedVoter struct {
	Voter

	noSessions bool
}

func (unobservedVoter) Supports(pg.Feature) bool { return true }

func (v unobservedVoter) Status(context.Context) (pg.Status, error) {
	return pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown, NoSessions: v.noSessions}, nil
}

// TestStandbyWithoutSessionsIsUsable verifies that a standby is not stopped for its vote while the
// controller is still reading its status from the WAL files.
func TestStandbyWithoutSessionsIsUsable(t *testing.T) {
	t.Parallel()
	e := &Elector{cfg: ElectorConfig{Postgres: unobservedVoter{}, Clock: clock.New(), Timing: timing.Timing{}.Defaults()}}
	require.True(t, e.serverIsUnusable(t.Context()))
	e.cfg.Postgres = unobservedVoter{noSessions: true}
	require.False(t, e.serverIsUnusable(t.Context()))
}
