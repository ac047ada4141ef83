// Package slots decides which replication slots a server should have and when to update them. It
// performs no I/O: the same state and view always give the same plan. Package ha applies the plan
// to the server.
//
// Every server, including a standby, has a physical slot for each of the other nodes. After a
// failover they stream from it, and may need WAL that they had not received from the former
// primary.
package slots

import (
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// View is the input of the decision.
type View struct {
	Now   time.Time
	Every time.Duration // the interval for advancing slots

	Name    string
	Records stored.Cluster
	Server  pg.Status
	Wanted  []pg.Slot // the configured permanent slots
	// FollowsPrimary is true if the server streams directly from the cluster's primary.
	FollowsPrimary bool
	// Adopted is true if the node is configured to take over existing data.
	Adopted bool
}

// State records the last successful update of the slots.
type State struct {
	generation uint64
	role       pg.Role
	archived   pg.LSN // the primary's archive position
	at         time.Time
}

// Plan lists the desired slots. Slots that it does not list are left alone.
type Plan struct {
	Why   string // "" if no update is due
	Slots []pg.Slot
}

// Step decides whether the slots need an update. If no slot is missing, the slots are advanced only
// periodically, because they retain little WAL in between and each update costs a query.
func (s *State) Step(v View) Plan {
	plan := Plan{Slots: slices.Concat(v.nodeSlots(), v.permanentSlots(), v.formerSlots())}
	for _, slot := range plan.Slots {
		switch there := slices.Contains(v.Server.Slots, slot.Name); {
		case slot.Logical(): // Server.Slots lists only physical slots
		case slot.Absent && there:
			plan.Why = slot.Name + " is not needed"
		case !slot.Absent && !there:
			plan.Why = slot.Name + " is missing"
		case !slot.Absent && v.lost(slot.Name):
			plan.Why = slot.Name + " has lost WAL"
		}
	}
	switch {
	case s.generation != v.Server.Generation || s.role != v.Server.Role:
		plan.Why = "not updated yet"
	// After a promotion, only the files before this position are known to be archived.
	case plan.Why == "" && v.Server.IsStandby() && s.archived != v.archived():
		plan.Why = "the primary has archived WAL"
	case plan.Why == "" && v.Now.Sub(s.at) >= v.Every:
		plan.Why = "periodic advance"
	}
	return plan
}

// Applied records the result of applying a plan.
func (s *State) Applied(v View, err error) {
	*s = State{}
	if err == nil {
		*s = State{v.Server.Generation, v.Server.Role, v.archived(), v.Now}
	}
}

func (v View) archived() pg.LSN { return v.Records.Status.Value.Slots[pg.ArchiveSlot] }

// lost reports whether a slot exists but no longer retains WAL because it exceeded its limit.
func (v View) lost(name string) bool {
	from, there := v.Server.SlotsFrom[name]
	return there && from == 0
}

// nodeSlots returns a slot for every other node that is recorded or has a member record. Each slot
// is advanced to the node's flush position only if the node is on this server's timeline. A
// position on another timeline may be past the switch point, and a rewind needs the WAL before that
// point. The slots of nodes that an operator removed are dropped.
func (v View) nodeSlots() []pg.Slot {
	var nodes []string
	for _, m := range v.Records.Quorum.Value.D() {
		nodes = append(nodes, m.Node)
	}
	for _, h := range v.Records.Members {
		nodes = append(nodes, h.Name)
	}
	slices.Sort(nodes)
	var all []pg.Slot
	for _, node := range slices.Compact(nodes) {
		if node == v.Name || node == "" {
			continue
		}
		slot := pg.Slot{Name: record.SlotName(node)}
		member, present := v.Records.Member(node)
		if !present && v.lost(slot.Name) {
			continue // recreating it before the node returns would retain useless WAL
		}
		if present && member.Timeline == v.Server.Timeline {
			slot.Advance = pg.LSN(member.XlogLSN)
		}
		all = append(all, slot)
	}
	for _, node := range v.Records.Removed() {
		if node != v.Name && !slices.Contains(nodes, node) {
			all = append(all, pg.Slot{Name: record.SlotName(node), Absent: true})
		}
	}
	return all
}

// permanentSlots returns the configured slots and the archive slot. On a primary, their consumers
// advance them. On a standby, physical slots follow the primary's positions and logical slots are
// dropped. A logical slot is created only once.
func (v View) permanentSlots() []pg.Slot {
	primary := v.Server.IsPrimary()
	leader := v.Records.Status.Value
	all := slices.Clone(v.Wanted)
	if primary {
		created := Created(v.Wanted, leader, v.Server)
		all = slices.DeleteFunc(all, func(slot pg.Slot) bool { return slices.Contains(created, slot.Name) })
	}
	for i := range all {
		all[i].Advance = 0
		all[i].Absent = all[i].Logical() && !primary
		switch {
		// The other site is the source, so it has this WAL. The slot exists nevertheless, in order to
		// retain all WAL from the moment of a promotion.
		case all[i].Name == stored.SiteSlot && v.Records.Follows():
			all[i].Advance = v.Server.Replayed
		case !primary && leader.Term == v.Records.Failover.Value.ID:
			all[i].Advance = leader.Slots[all[i].Name]
		}
	}
	hasOtherSite := slices.ContainsFunc(all, func(slot pg.Slot) bool { return slot.Name == stored.SiteSlot })
	if !hasOtherSite && slices.Contains(v.Server.Slots, stored.SiteSlot) { // It would retain WAL forever.
		all = append(all, pg.Slot{Name: stored.SiteSlot, Absent: true})
	}
	at, archives := leader.Slots[pg.ArchiveSlot]
	settled := leader.Gate == "open" || leader.Source != nil // until then, the leader does not publish its archive slot
	isLeftOver := !archives && settled && slices.Contains(v.Server.Slots, pg.ArchiveSlot)
	if !primary && (archives || isLeftOver) {
		all = append(all, pg.Slot{Name: pg.ArchiveSlot, Advance: at, Absent: !archives})
	}
	return all
}

// Created returns the next value of stored.Status.CreatedSlots for a leader, given the last status of
// any leader. A slot is forgotten when it is removed from the configuration.
func Created(wanted []pg.Slot, last stored.Status, server pg.Status) []string {
	var created []string
	for _, slot := range wanted {
		existed := slices.Contains(last.CreatedSlots, slot.Name) ||
			last.Logical.Has(slot.Name) || // Older versions publish only their current slots.
			server.Logical.Has(slot.Name) ||
			server.IsStandby() // The consumers of a standby cluster's slots have read from its source.
		if slot.Logical() && existed {
			created = append(created, slot.Name)
		}
	}
	return created
}

// formerSlots returns the slots that Patroni has left on a standby. Patroni 4 keeps a slot with the
// name of each member on every server, and nothing advances those slots after a migration. A slot is
// dropped only once its node is the leader or streams under pghad, which uses another slot. On
// data that pghad has created, a slot with such a name belongs to a user.
func (v View) formerSlots() []pg.Slot {
	if !v.Adopted || !v.Server.IsStandby() {
		return nil
	}
	var all []pg.Slot
	for _, h := range v.Records.Members {
		name := strings.ReplaceAll(h.Name, "-", "_")
		migrated := h.Name == v.Records.Leader.Holder || h.Value.State == "streaming" && h.Value.Incarnation != ""
		configured := slices.ContainsFunc(v.Wanted, func(s pg.Slot) bool { return s.Name == name })
		wanted := configured || strings.HasPrefix(name, record.SlotPrefix)
		if migrated && !wanted && slices.Contains(v.Server.Slots, name) {
			all = append(all, pg.Slot{Name: name, Absent: true})
		}
	}
	return all
}
