package slots_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestConsumerPlans(t *testing.T) {
	t.Parallel()
	type change = func(*slots.View)
	cdc := func(active bool) []pg.LogicalSlot {
		return []pg.LogicalSlot{{Name: "cdc", Failover: true, Active: active}}
	}
	published := func(active bool) change {
		return func(v *slots.View) { v.Records.Status.Value.Logical.Slots = cdc(active) }
	}
	local := func(v *slots.View) { v.Server.Logical.Slots = cdc(false) }
	primary := func(synced ...string) change {
		return func(v *slots.View) {
			v.Server.Role, v.FollowsPrimary = pg.RolePrimary, false
			v.Records.Members = []stored.Host{{Name: "b", Rec: record.Rec[stored.Member]{Value: stored.Member{Follows: "a", SyncedSlots: synced}}}}
		}
	}
	switchover := func(v *slots.View) { v.Records.SwitchoverState.Value = record.SwitchoverPreparing }
	for name, c := range map[string]struct {
		changes []change
		want    slots.ConsumerPlan
	}{
		"not logical":              {[]change{func(v *slots.View) { v.Server.Logical.FailoverSlots = false }}, slots.ConsumerPlan{}},
		"no slots":                 {nil, slots.ConsumerPlan{Due: true}},
		"lacks a slot":             {[]change{published(true)}, slots.ConsumerPlan{Due: true, Synchronize: true, Expedite: true}},
		"lacks an unused slot":     {[]change{published(false)}, slots.ConsumerPlan{Due: true, Synchronize: true}},
		"lacks it in a switchover": {[]change{published(false), switchover}, slots.ConsumerPlan{Due: true, Synchronize: true, Expedite: true}},
		"has the slot":             {[]change{published(true), local}, slots.ConsumerPlan{Due: true, Synchronize: true}},
		"has a dropped slot":       {[]change{local}, slots.ConsumerPlan{Due: true, Synchronize: true}},
		"cascading":                {[]change{published(true), func(v *slots.View) { v.FollowsPrimary = false }}, slots.ConsumerPlan{Due: true}},
		"a standby lacks its slot": {[]change{primary(), local}, slots.ConsumerPlan{Due: true, Expedite: true}},
		"its standby has the slot": {[]change{primary("cdc"), local}, slots.ConsumerPlan{Due: true}},
	} {
		view := slots.View{
			Now: time.Unix(100, 0), Every: 3 * time.Second, Name: "a", FollowsPrimary: true,
			Server: pg.Status{Health: pg.HealthAlive, Role: pg.RoleStandby, Version: 170000, Logical: pg.Logical{FailoverSlots: true}},
		}
		for _, change := range c.changes {
			change(&view)
		}
		var state slots.ConsumerState
		require.Equal(t, c.want, state.Step(view), name)
		state.Applied(view, nil)
		require.False(t, state.Step(view).Due, name)
		view.Server.Generation++
		require.Equal(t, c.want, state.Step(view), "%s, after a restart", name)
	}
}

// TestLogicalSlotIsCreatedOnce follows a configured slot through the records of successive leaders.
func TestLogicalSlotIsCreatedOnce(t *testing.T) {
	t.Parallel()
	cdc := []pg.Slot{{Name: "cdc", Database: "app", Plugin: "pgoutput"}}
	without := pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary}
	with := without
	with.Logical.Slots = []pg.LogicalSlot{{Name: "cdc"}}
	standby := pg.Status{Health: pg.HealthAlive, Role: pg.RoleStandby}
	publish := func(wanted []pg.Slot, last stored.Status, server pg.Status) stored.Status {
		return stored.Status{CreatedSlots: slots.Created(wanted, last, server)}
	}
	creates := func(last stored.Status) bool {
		view := slots.View{Name: "a", Server: without, Wanted: cdc}
		view.Records.Status.Value = last
		return len(new(slots.State).Step(view).Slots) > 0
	}

	status := publish(cdc, stored.Status{}, without)
	require.True(t, creates(status), "a new slot")
	status = publish(cdc, status, with)
	require.False(t, creates(status), "after a failover")
	status = publish(cdc, status, without)
	require.False(t, creates(status), "after the new primary has published its status")
	require.True(t, creates(publish(nil, status, without)), "after it was removed from the configuration and added again")
	require.False(t, creates(stored.Status{Logical: with.Logical}), "after a failover from an older version")
	require.False(t, creates(publish(cdc, stored.Status{}, standby)), "after the promotion of a standby cluster")
}
