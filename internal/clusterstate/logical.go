package clusterstate

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// These are the values of LogicalSlot.Risk.
const (
	riskUnknown    = "unknown"
	riskInvalid    = "invalid"
	riskVersion    = "version"
	riskNoFailover = "no_failover_option"
	riskNoStandby  = "no_synchronous_standby"
	riskUngated    = "ahead_of_quorum"
	riskUnsynced   = "not_synchronized"
)

// LogicalSlots assesses the logical slots that the leader has published. The result is not nil.
func LogicalSlots(now stored.Cluster) []LogicalSlot {
	report, current := LeaderReport(now)
	slots := []LogicalSlot{}
	for _, slot := range report.Logical.Slots {
		s := LogicalSlot{Name: slot.Name, Database: slot.Database, Active: slot.Active}
		if current {
			s.Risk, s.Why, s.Remedy = slotRisk(now, report.Logical, slot)
		} else { // a new primary may lack the slot
			s.Active = false
			s.Risk = riskUnknown
			s.Why = "no current primary has reported it"
		}
		s.Survives = s.Risk == ""
		slots = append(slots, s)
	}
	return slots
}

func slotRisk(now stored.Cluster, primary pg.Logical, slot pg.LogicalSlot) (code, why, remedy string) {
	recorded := now.Quorum.Value
	var candidates, lacking []string
	listed := 0
	for _, m := range recorded.Members {
		if slices.Contains(primary.StandbySlots, record.SlotName(m.Node)) {
			listed++
		}
		if info, published := recordOf(now, m); published && !info.NoFailover {
			candidates = append(candidates, m.Node)
			if !slices.Contains(info.SyncedSlots, slot.Name) {
				lacking = append(lacking, m.Node)
			}
		}
	}
	const needsConsumer = "synchronization takes a few seconds, and needs a running consumer"
	switch {
	case slot.Invalid:
		return riskInvalid, "PostgreSQL has invalidated it", "its consumer must copy the data again"
	case !primary.FailoverSlots:
		return riskVersion, "synchronizing it to replicas requires PostgreSQL 17 or later and wal_level = logical",
			"after a failover or switchover, its consumer must copy the data again"
	case !slot.Failover:
		return riskNoFailover, "it lacks the failover option",
			"enable that in its consumer; for a subscription, disable it, run ALTER SUBSCRIPTION with SET (failover = true), and enable it again"
	case recorded.K == 0:
		return riskNoStandby, "commits wait for no standby", "its consumer can receive changes that a failover loses, and then skip others"
	case !slices.Contains(primary.StandbySlots, pg.QuorumSlot) && listed < recorded.K:
		return riskUngated, "synchronized_standby_slots lets its consumer get ahead of the standbys", "remove that setting, so that pghad manages it"
	case len(candidates) == 0:
		return riskUnsynced, "no candidate is running", "start a replica"
	case len(lacking) > 0:
		return riskUnsynced, "it is not yet synchronized to " + strings.Join(lacking, ", "), needsConsumer
	}
	return "", "", ""
}

// lostSlotsWarning is how long the loss of a slot is a health warning. The history shows it afterward.
const lostSlotsWarning = 24 * time.Hour

// checkLogical warns about every way in which logical replication can lose changes unnoticed.
func (r Reading) checkLogical(h *Health) {
	for _, slot := range LogicalSlots(r.Cluster) {
		if !slot.Survives && slot.Risk != riskUnknown {
			warnf(h, warn.LogicalSlot, "logical slot %s would not survive a failover: %s; %s", slot.Name, slot.Why, slot.Remedy)
		}
	}
	report, current := LeaderReport(r.Cluster)
	logical := report.Logical
	switch stalled := logical.Inactive; {
	case !current || len(stalled) == 0 || len(logical.ValidFailoverSlots()) == 0:
	case slices.Contains(stalled, pg.QuorumSlot):
		warnf(h, warn.ConsumersStalled, "consumers of failover slots are stalled: the agent of %s is not advancing slot %s; if this lasts, see that node's problems",
			report.Leader, pg.QuorumSlot)
	default:
		warnf(h, warn.ConsumersStalled, "consumers of failover slots are stalled: synchronized_standby_slots on %s lists %s, which no standby is using; "+
			"remove that setting, so that pghad manages it", report.Leader, strings.Join(stalled, ", "))
	}
	for _, s := range logical.Subscriptions {
		const risk = "subscription %s in database %s confirms changes before they are replicated, so a failover can lose them"
		switch {
		case !s.Waits:
			warnf(h, warn.Subscription, risk+"; in that database, run: ALTER SUBSCRIPTION %s SET (synchronous_commit = on)", s.Name, s.Database, quoteIdentifier(s.Name))
		case r.Quorum.Value.K == 0:
			warnf(h, warn.Subscription, risk+": commits wait for no standby", s.Name, s.Database)
		}
	}
	for _, name := range report.CreatedSlots {
		if current && !r.Follows() && !logical.Has(name) {
			warnf(h, warn.LogicalSlotsLost, "logical slot %s is configured but was lost or dropped; pghad does not create it again, because its consumer would skip changes; "+
				"create it yourself, and make its consumer copy the data again", name)
		}
	}
	for _, term := range r.History.Value {
		if at, err := time.Parse(time.RFC3339, term.At); term.LostSlots != "" && err == nil && r.At.Sub(at) < lostSlotsWarning {
			warnf(h, warn.LogicalSlotsLost, "logical slots were lost when %s became the primary at %s: %s; their consumers must copy the data again, even if they have created new slots",
				term.Primary, term.At, term.LostSlots)
		}
	}
}

// quoteIdentifier is like pgquote.Identifier, but escapes white space, because output is wrapped and
// its spaces are collapsed.
func quoteIdentifier(name string) string {
	name = strings.ReplaceAll(name, `"`, `""`)
	fragile := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	if !strings.ContainsFunc(name, fragile) {
		return `"` + name + `"`
	}
	var escaped strings.Builder
	for _, r := range name {
		if fragile(r) || r == '\\' {
			fmt.Fprintf(&escaped, `\+%06X`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	return `U&"` + escaped.String() + `"`
}
