package pg

import (
	"slices"
)

// QuorumSlot is the name of the physical slot through which Controller.KeepConsumers holds back
// the consumers of failover slots. It is also the application_name of the connection that advances
// it.
//
// PostgreSQL holds these consumers back until all slots in synchronized_standby_slots have passed a
// position. Listing the standbys' own slots would stall the consumers whenever one standby is down,
// so a single slot stands for the whole quorum.
const QuorumSlot = "pghad__quorum"

// Logical describes a server's part in logical replication.
type Logical struct {
	// FailoverSlots is true if the server supports failover slots, which requires PostgreSQL 17 and
	// wal_level = logical.
	FailoverSlots bool `json:"failover_slots,omitempty"`
	// Slots lists the logical slots, sorted by name. It omits slots that are temporary or still being
	// created. On a standby, those include the slots whose first synchronization has not finished.
	Slots []LogicalSlot `json:"slots,omitempty"`
	// StandbySlots is the server's synchronized_standby_slots. Inactive lists the entries that are
	// missing or have no connection, and therefore stall the consumers of failover slots.
	StandbySlots []string `json:"standby_slots,omitempty"`
	Inactive     []string `json:"inactive,omitempty"`
	// Subscriptions lists the subscriptions of all databases, sorted by database and name.
	Subscriptions []Subscription `json:"subscriptions,omitempty"`
}

// LogicalSlot is a logical slot in pg_replication_slots.
type LogicalSlot struct {
	Name     string `json:"name"`
	Database string `json:"database"`
	Failover bool   `json:"failover,omitempty"` // PostgreSQL can synchronize the slot to standbys
	Active   bool   `json:"active,omitempty"`   // a consumer is connected; always false on a standby
	Invalid  bool   `json:"invalid,omitempty"`  // WAL or catalog rows that the slot needs were removed
}

// Subscription is a row of pg_subscription.
type Subscription struct {
	Name     string `json:"name"`
	Database string `json:"database"`
	// Waits is true if the subscription confirms a change to its publisher only after the synchronous
	// standbys have flushed it. Package pgctl ensures that unless the subscription's
	// synchronous_commit is local or remote_write.
	Waits bool `json:"waits,omitempty"`
}

// ValidFailoverSlots returns the names of the failover slots that a consumer can use.
func (l Logical) ValidFailoverSlots() []string {
	var names []string
	for _, slot := range l.Slots {
		if slot.Failover && !slot.Invalid {
			names = append(names, slot.Name)
		}
	}
	return names
}

// Has reports whether Slots has a slot with the given name.
func (l Logical) Has(name string) bool {
	return slices.ContainsFunc(l.Slots, func(slot LogicalSlot) bool { return slot.Name == name })
}

// LocalSlots returns the names of the valid slots that no standby can synchronize.
func (l Logical) LocalSlots() []string {
	var names []string
	for _, slot := range l.Slots {
		if !slot.Failover && !slot.Invalid {
			names = append(names, slot.Name)
		}
	}
	return names
}

// Lacking returns the valid failover slots that are not among the given ones.
func (l Logical) Lacking(names []string) []string {
	return slices.DeleteFunc(l.ValidFailoverSlots(), func(name string) bool { return slices.Contains(names, name) })
}

// Consumers describes how a server protects the consumers of failover slots.
type Consumers struct {
	// Confirmed returns the position up to which a primary may send changes to consumers, or zero if
	// there is none. The controller calls it from its own goroutine after every sample, for as long as
	// the server runs. It must not block. See ha.QuorumTracker.Confirmed.
	Confirmed func(SyncView) LSN
	// StandbySlots is used if Confirmed is nil. It lists the physical slots that consumers wait for
	// while no program is running that could confirm positions.
	StandbySlots []string
	// Synchronize makes a standby synchronize the failover slots of its upstream, which must be a
	// primary.
	Synchronize bool
	// Expedite means that a standby still lacks a slot. A primary then writes the WAL record that lets
	// its slots advance, and a standby repeats the synchronization now. Each can otherwise take up to
	// 30 seconds.
	Expedite bool
}
