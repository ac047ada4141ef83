package quorum

import (
	"fmt"
	"strings"

	"github.com/pghad/pghad/pg"
)

// Candidate is a replica that may be added as a member. In a cluster of ha.Node, it holds the lock
// quorum/members/<host>, which names its incarnation.
type Candidate struct {
	Member   Member
	Priority int  // a higher priority is added first, and preferred in sync mode
	NoSync   bool // commits must not wait for it: never added, and removed if recorded
}

// View is the input of Next, which neither modifies nor retains it.
type View struct {
	// Recorded is the quorum record. Sync must describe its primary.
	Recorded Config
	// Sync is the primary's state as seen by a new session.
	Sync pg.SyncView
	// Candidates lists the replicas that may count, in any order.
	Candidates []Candidate
	// Lost lists the recorded members that have been down for longer than the removal delay. An
	// incarnation that a newer one has replaced need not be listed, because Next detects that
	// itself.
	Lost []Member
	// Silent lists the recorded members that have stopped answering the primary. Their walsenders and locks
	// can outlast a failed host by seconds. In sync mode, another standby is added at once.
	Silent []Member
	// InheritedLost is true if the standbys of Config.Inherited have been down for as long.
	InheritedLost bool
	// Removed lists the nodes that an operator has removed. Their members must be in Lost too.
	Removed []string
	// Zones maps nodes to their zones. In quorum mode, if every recorded node has a zone, Next
	// leaves out the surplus nodes of a large zone, and keeps members that are down.
	Zones map[string]string
	// Progress is the caller's state from earlier steps, or zero at startup.
	Progress Progress

	// Mode is the desired mode; "" keeps the recorded one.
	Mode Mode
	// Relaxed allows k to drop to 0 when no member is left. Otherwise commits wait, unless ModeAsync
	// is requested.
	Relaxed bool
	// MaxK is an upper limit for k, or 0 for none. In any case, k is at most half of the members,
	// rounded up.
	MaxK int
	// MaxLag is the maximum distance, in bytes, from the primary's flush position at which a
	// replica is added.
	MaxLag uint64
	// HoldWidening, if not empty, is the reason to delay weakening the setting to match the record,
	// for example because too few nodes have saved the record. It does not delay writing the
	// record.
	HoldWidening string
}

// Kind identifies what a Step requires the caller to do.
type Kind string

const (
	None          Kind = "none"           // nothing is needed or possible; see Why and Waits
	WriteRecord   Kind = "write record"   // write Step.Record
	WriteSetting  Kind = "write setting"  // apply Step.Setting
	Checkpoint    Kind = "checkpoint"     // run two consecutive CHECKPOINTs
	AwaitAdoption Kind = "await adoption" // wait for the walsenders to reload the setting
	ReadBarrier   Kind = "read barrier"   // query the server again; its flush position is the barrier
	AwaitBarrier  Kind = "await barrier"  // wait for the members to flush the barrier
)

// Step is the next action.
type Step struct {
	Kind Kind
	// Record is the record to write. In the steps that lead up to a write, it is the future record.
	Record Config
	// Setting is the setting to apply.
	Setting pg.SyncSetting
	// proves is true for a WriteSetting step if every walsender will show when it has reloaded the
	// setting.
	proves bool
	// Why is the human-readable purpose of the step.
	Why string
	// Waits describes the walsenders and members that the step is waiting for.
	Waits []string
	// alarms lists findings that need an operator's attention, such as two walsenders with the same
	// name. They are also included in Why.
	alarms []string
}

// String formats the step for logs and test scripts.
func (s Step) String() string {
	var b strings.Builder
	b.WriteString(string(s.Kind))
	switch s.Kind {
	case WriteRecord:
		fmt.Fprintf(&b, " %s %s", s.Record.Mode, s.Record)
	case WriteSetting:
		fmt.Fprintf(&b, " '%s'", s.Setting)
	default:
	}
	fmt.Fprintf(&b, ": %s", s.Why)
	if len(s.Waits) > 0 {
		fmt.Fprintf(&b, " [%s]", strings.Join(s.Waits, "; "))
	}
	return b.String()
}

// Idle reports whether the caller has nothing to do now and should check again later.
func (s Step) Idle() bool { return s.Kind == None || s.Kind == AwaitAdoption || s.Kind == AwaitBarrier }

// senders returns all walsenders with exactly m's application_name.
func senders(view pg.SyncView, m Member) []pg.Walsender {
	var found []pg.Walsender
	for _, s := range view.Senders {
		if s.Name == m.String() {
			found = append(found, s)
		}
	}
	return found
}

// sender returns m's walsender. If several walsenders have m's name, it returns none of them.
func sender(view pg.SyncView, m Member) (pg.Walsender, bool) {
	found := senders(view, m)
	if len(found) != 1 || found[0].Flush == 0 {
		return pg.Walsender{}, false
	}
	return found[0], true
}

// Streams reports whether m can acknowledge commits now. That requires exactly one walsender with
// its name, in the state "streaming" and with a known flush position. A walsender that is catching
// up does not release commits.
func Streams(view pg.SyncView, m Member) bool {
	s, ok := sender(view, m)
	return ok && s.State == "streaming"
}

// streaming returns the number of members that are streaming.
func streaming(view pg.SyncView, members []Member) int {
	n := 0
	for _, m := range members {
		if Streams(view, m) {
			n++
		}
	}
	return n
}
