package slots_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/slots"
)

func TestLosses(t *testing.T) {
	t.Parallel()
	cdc := pg.Slot{Name: "cdc", Database: "app", Plugin: "pgoutput"}
	onStandby := cdc
	onStandby.Absent = true
	var losses slots.Losses
	losses.Expect([]pg.Slot{cdc, {Name: "barman"}})
	require.Empty(t, losses.Created("cdc", time.Time{}), "a new cluster has lost nothing")
	losses.Expect([]pg.Slot{onStandby})
	require.Empty(t, losses.Warnings(time.Time{}), "the slot still exists on the primary")
	losses.Expect([]pg.Slot{cdc})
	require.Contains(t, losses.Created("cdc", time.Time{}), "replication slot cdc may have missed changes")
	require.Len(t, losses.Warnings(time.Time{}), 1)
	losses.Expect([]pg.Slot{onStandby})
	require.Empty(t, losses.Warnings(time.Time{}), "the warning is cleared when this server becomes a standby")
}
