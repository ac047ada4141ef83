package slots

import (
	"slices"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// ConsumerState records the last update of the protection of failover slots.
type ConsumerState struct {
	last   situation
	at     time.Time
	failed bool
}

// situation holds the facts whose change requires an immediate update.
type situation struct {
	generation            uint64
	role                  pg.Role
	hasSlots, synchronize bool
}

// ConsumerPlan describes an update; see pg.Consumers.
type ConsumerPlan struct {
	Due, Synchronize, Expedite bool
}

// switchoverInterval is the interval between updates while a switchover may be waiting for a slot.
const switchoverInterval = 250 * time.Millisecond

// Step decides whether the protection of failover slots needs an update.
func (s *ConsumerState) Step(v View) ConsumerPlan {
	now := v.situation()
	mayNeedProtection := v.Server.Logical.FailoverSlots || now.synchronize
	mayNeedCleanup := s.failed || slices.Contains(v.Server.Slots, pg.QuorumSlot)
	if !mayNeedProtection && !mayNeedCleanup {
		return ConsumerPlan{}
	}
	plan := ConsumerPlan{Synchronize: now.synchronize, Expedite: v.awaitsSlot()}
	interval := v.Every
	if plan.Expedite && v.switchingOver() {
		interval = switchoverInterval
	}
	plan.Due = now != s.last || v.Now.Sub(s.at) >= interval
	return plan
}

// Applied records the result of applying a plan.
func (s *ConsumerState) Applied(v View, err error) {
	*s = ConsumerState{last: v.situation(), at: v.Now, failed: err != nil}
}

func (v View) situation() situation {
	now := situation{
		generation: v.Server.Generation,
		role:       v.Server.Role,
		hasSlots:   slices.ContainsFunc(v.Server.Logical.Slots, isFailover),
	}
	canSynchronize := v.Server.IsStandby() && v.FollowsPrimary && v.Server.Version >= failoverSlotsVersion
	if !canSynchronize {
		return now
	}
	// Synchronization needs hot_standby_feedback, which delays vacuum on the primary, so it is on only
	// while there are failover slots. The standby's own slots count, because only synchronization can
	// drop them, and so do configured ones, because older versions do not publish their slots.
	primaryHasSlots := slices.ContainsFunc(v.Records.Status.Value.Logical.Slots, isFailover)
	slotsAreConfigured := slices.ContainsFunc(v.Wanted, pg.Slot.Logical)
	now.synchronize = now.hasSlots || primaryHasSlots || slotsAreConfigured
	return now
}

// failoverSlotsVersion is the first PostgreSQL version that has failover slots.
const failoverSlotsVersion = 170000

func isFailover(slot pg.LogicalSlot) bool { return slot.Failover }

// awaitsSlot reports whether this standby, or a standby of this primary, lacks a failover slot.
func (v View) awaitsSlot() bool {
	if v.Server.IsPrimary() {
		return slices.ContainsFunc(v.Records.Members, func(h stored.Host) bool {
			return h.Value.Follows == v.Name && !h.Value.Witness && len(v.Server.Logical.Lacking(h.Value.SyncedSlots)) > 0
		})
	}
	// A standby logs every failed attempt, and the slot may not advance for days without a consumer.
	primary := v.Records.Status.Value.Logical
	lacking := primary.Lacking(v.Server.Logical.ValidFailoverSlots())
	return v.FollowsPrimary && slices.ContainsFunc(primary.Slots, func(slot pg.LogicalSlot) bool {
		return slices.Contains(lacking, slot.Name) && (slot.Active || v.switchingOver())
	})
}

func (v View) switchingOver() bool {
	return v.Records.SwitchoverState.Value == record.SwitchoverPreparing
}
