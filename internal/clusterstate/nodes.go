package clusterstate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Nodes returns the sorted names of all nodes that appear in any record. A node that is down stays
// in the list until an operator removes it.
func Nodes(now stored.Cluster) []string {
	found := map[string]bool{}
	for _, h := range now.Members {
		found[h.Name] = true
	}
	for _, host := range now.Alive {
		found[host] = true
	}
	for _, m := range now.QuorumMembers {
		found[m.Node] = true
	}
	if recorded := now.Quorum.Value; recorded.Version > 0 {
		for _, m := range recorded.D() {
			found[m.Node] = true
		}
	}
	if now.Leader.Held() {
		found[now.Leader.Holder] = true
	}
	for host := range now.Status.Value.Nodes { // may be a former leader's report, so that nodes stay listed
		if !slices.Contains(now.Removed(), host) {
			found[host] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// recordOf returns the record that an incarnation has published. It returns false if the node has
// no record, or is running with another incarnation.
func recordOf(now stored.Cluster, m quorum.Member) (stored.Member, bool) {
	info, present := now.Member(m.Node)
	if !present || info.Incarnation != m.Incarnation {
		return stored.Member{}, false
	}
	return info, true
}

// isRecorded reports whether an incarnation is the primary or a quorum member. Only those vote.
func isRecorded(now stored.Cluster, m quorum.Member) bool { return now.Quorum.Value.InD(m) }

// isBelowMinRecoveryPoint reports whether a node's data is a copy that is not consistent yet.
func isBelowMinRecoveryPoint(info stored.Member) bool { return info.Floor != nil }

// hasDataDirectory reports whether a node has PostgreSQL data, which a witness does not.
func hasDataDirectory(info stored.Member) bool { return info.Role != "uninitialized" && !info.Witness }

// suspectsPrimaryOf reports whether a node suspects that the primary of a term has failed.
func suspectsPrimaryOf(info stored.Member, term uint64) bool {
	return term != 0 && info.Missing == term
}

// promisedTerm returns the highest term that a node has voted in or followed.
func promisedTerm(info stored.Member) uint64 { return info.Pledge }

// publishedPosition returns the WAL position in a node's record.
func publishedPosition(info stored.Member) pg.Position {
	return pg.Position{Timeline: info.Timeline, LSN: pg.LSN(info.XlogLSN)}
}

// RemovalNeedsReplica reports whether a removed node stays in the quorum until another replica
// streams. That is the case if the primary is the only running node, and strict does not let it
// commit alone, or if only witnesses would remain as members.
func RemovalNeedsReplica(now stored.Cluster, node string) bool {
	recorded := now.Quorum.Value.Config
	if recorded.K <= 0 || !hasNode(recorded, node) {
		return false
	}
	if recorded.HasWitness() && len(now.Members) > 1 && !IsWitness(now, node) {
		replicaRuns := slices.ContainsFunc(now.Members, func(h stored.Host) bool {
			return h.Name != now.Leader.Holder && !h.Value.Witness
		})
		replicaRemains := slices.ContainsFunc(recorded.Members, func(m quorum.Member) bool {
			return m.Node != node && !m.IsWitness()
		})
		return !replicaRuns && !replicaRemains
	}
	onlyLeaderRuns := len(now.Members) == 1 && now.Members[0].Name == now.Leader.Holder
	return onlyLeaderRuns && settingsOf(now.Members[0].Value)[SettingStrict] != "false"
}

// Absence describes a node whose agent is not publishing its status. The WAL retained for such a
// node uses disk space on all other nodes.
type Absence struct {
	Node     string
	Seen     time.Time // when the node was last seen; zero if unknown
	Said     string    // the node's last status message, if any
	HeldWAL  uint64    // bytes of WAL that the leader retains for the node
	SlotLost time.Time // when the leader stopped retaining that WAL; zero if it has not
}

// Absent returns the nodes whose agents are not publishing their status, sorted by name.
func Absent(now stored.Cluster) []Absence {
	var absent []Absence
	for _, node := range Nodes(now) {
		if a, ok := AbsenceOf(now, node); ok {
			absent = append(absent, a)
		}
	}
	return absent
}

// AbsenceOf returns the Absence of one node, or false if its agent is publishing its status.
func AbsenceOf(now stored.Cluster, node string) (Absence, bool) {
	if _, present := now.Member(node); present {
		return Absence{}, false
	}
	info := now.Status.Value.Nodes[node]
	return Absence{Node: node, Seen: info.Seen, Said: info.Said, HeldWAL: info.HeldWAL, SlotLost: info.SlotLost}, true
}

// String describes the absence. It returns "" if nothing is known about the node.
func (a Absence) String() string {
	var parts []string
	add := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	if !a.Seen.IsZero() {
		add("last seen %s", Time(a.Seen))
	}
	if a.Said != "" {
		add("last status: %s", strings.TrimRight(OneLine(a.Said), "."))
	}
	switch {
	case !a.SlotLost.IsZero():
		add("required WAL was removed at %s, so it will be re-cloned when it returns", Time(a.SlotLost))
	case a.HeldWAL > 0:
		add("%d MB of WAL is retained for it until it returns or is removed", megabytes(a.HeldWAL))
	}
	if len(parts) == 0 {
		return ""
	}
	return "offline: " + strings.Join(parts, "; ")
}

// Time formats a time for display. It returns "" for the zero time.
func Time(at time.Time) string {
	if at.IsZero() {
		return ""
	}
	return at.UTC().Format(time.RFC3339)
}

// OneLine collapses whitespace so that multiline text, such as a connection error, fits in one
// table row.
func OneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

// Printable escapes control characters, which could otherwise manipulate the terminal. Newlines and
// tabs are kept.
func Printable(text string) string {
	if !strings.ContainsFunc(text, isControl) {
		return text
	}
	var shown strings.Builder
	for _, r := range text {
		if isControl(r) {
			fmt.Fprintf(&shown, `\x%02x`, r)
		} else {
			shown.WriteRune(r)
		}
	}
	return shown.String()
}

func isControl(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }

// sentence returns text on one line, ending with a period.
func sentence(text string) string { return strings.TrimRight(OneLine(text), ".") + "." }

// Level is the value of stored.Member.Level in this version.
const Level = 1
