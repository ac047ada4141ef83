package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestLostSlots verifies that a former primary that wins again keeps all of its valid slots, and that
// another node keeps only the failover slots.
func TestLostSlots(t *testing.T) {
	t.Parallel()
	var records Records
	records.Status.Value.Leader = "a"
	records.Status.Value.Logical.Slots = []pg.LogicalSlot{{Name: "gone"}, {Name: "invalid"}, {Name: "plain"}, {Name: "synced", Failover: true}}
	var server pg.Status
	server.Logical.Slots = []pg.LogicalSlot{{Name: "invalid", Invalid: true}, {Name: "plain"}, {Name: "synced", Failover: true}}
	require.Equal(t, []string{"gone", "invalid"}, lostSlots(records, server, "a"))
	require.Equal(t, []string{"gone", "invalid", "plain"}, lostSlots(records, server, "b"))
}
