package clusterstate_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

func TestLogicalReplication(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	logical := func(edit func(*pg.Logical)) change {
		return func(r *clusterstate.Reading) { edit(&r.Status.Value.Logical) }
	}
	subscription := func(waits bool) change {
		return logical(func(l *pg.Logical) { l.Subscriptions = []pg.Subscription{{Name: "s", Database: "app", Waits: waits}} })
	}
	lost := func(ago time.Duration) change {
		return func(r *clusterstate.Reading) {
			r.History.Value[0].LostSlots, r.History.Value[0].At = "cdc", now.Add(-ago).Format(time.RFC3339)
		}
	}
	created := func(name string) change {
		return func(r *clusterstate.Reading) { r.Status.Value.CreatedSlots = []string{name} }
	}
	unsynced := func(r *clusterstate.Reading) { r.Members[2].Value.SyncedSlots = nil }
	alone := func(r *clusterstate.Reading) { r.Quorum.Value.K = 0 }
	for name, c := range map[string]struct {
		changes     []change
		risk, codes string
	}{
		"protected":            {nil, "", ""},
		"invalid":              {[]change{logical(func(l *pg.Logical) { l.Slots[0].Invalid = true })}, "invalid", "logical_slot"},
		"old version":          {[]change{logical(func(l *pg.Logical) { l.FailoverSlots = false })}, "version", "logical_slot"},
		"no failover option":   {[]change{logical(func(l *pg.Logical) { l.Slots[0].Failover = false })}, "no_failover_option", "logical_slot"},
		"k is 0":               {[]change{alone}, "no_synchronous_standby", "logical_slot"},
		"missing on a replica": {[]change{unsynced}, "not_synchronized", "logical_slot"},
		"missing on a replica that cannot win": {[]change{unsynced, func(r *clusterstate.Reading) {
			r.Members[2].Value.NoFailover = true
		}}, "", ""},
		"the user's list is empty":  {[]change{logical(func(l *pg.Logical) { l.StandbySlots = nil })}, "ahead_of_quorum", "logical_slot"},
		"the user's list is enough": {[]change{logical(func(l *pg.Logical) { l.StandbySlots = []string{"pghad_b"} })}, "", ""},
		"the user's list stalls": {[]change{logical(func(l *pg.Logical) {
			l.StandbySlots, l.Inactive = []string{"pghad_b", "pghad_a"}, []string{"pghad_a"}
		})}, "", "consumers_stalled"},
		"the agent's slot stalls":    {[]change{logical(func(l *pg.Logical) { l.Inactive = l.StandbySlots })}, "", "consumers_stalled"},
		"local subscription":         {[]change{subscription(false)}, "", "subscription"},
		"waiting subscription":       {[]change{subscription(true)}, "", ""},
		"waiting, but for no one":    {[]change{subscription(true), alone}, "no_synchronous_standby", "logical_slot subscription"},
		"a configured slot exists":   {[]change{created("cdc")}, "", ""},
		"a configured slot is gone":  {[]change{created("other")}, "", "logical_slots_lost"},
		"a slot was lost":            {[]change{lost(time.Hour)}, "", "logical_slots_lost"},
		"a slot was lost a week ago": {[]change{lost(7 * 24 * time.Hour)}, "", ""},
	} {
		replica := stored.Member{State: "streaming", Incarnation: "1", SyncedSlots: []string{"cdc"}}
		reading := clusterstate.Reading{Cluster: clusterWithLeader(1, host("b", replica), host("c", replica)), At: now}
		reading.Status.Value.Logical = pg.Logical{
			FailoverSlots: true, Slots: []pg.LogicalSlot{{Name: "cdc", Failover: true}}, StandbySlots: []string{pg.QuorumSlot},
		}
		for _, change := range c.changes {
			change(&reading)
		}
		slots := clusterstate.LogicalSlots(reading.Cluster)
		require.Len(t, slots, 1, name)
		require.Equal(t, c.risk, slots[0].Risk, name)
		require.Equal(t, c.risk == "", slots[0].Survives, name)
		var codes []string
		for _, warning := range reading.Health().Warnings {
			require.Contains(t, warn.HealthCodes(), warn.Code(warning.Code))
			if warning.Code != "standbys" { // follows from k = 0
				codes = append(codes, warning.Code)
			}
		}
		require.Equal(t, c.codes, strings.Join(codes, " "), name)

		reading.Failover.Value.ID++
		require.Equal(t, "unknown", clusterstate.LogicalSlots(reading.Cluster)[0].Risk, "%s, reported in an earlier term", name)
	}
}
