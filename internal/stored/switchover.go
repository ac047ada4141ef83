package stored

import (
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// Switchover is the value of `switchover/master`. The requesting command writes Hostname, Timeline
// and Destination, as in pgconsul, and an ID to recognize its request. The primary writes the rest.
//
// A scheduled switchover has the Due field set and an empty Hostname. It applies to whichever node
// is the primary at the scheduled time, and that node fills in Hostname when it starts or refuses
// the switchover. An older version without support for scheduling sees a request that names no
// primary and marks it as failed, so it never runs the switchover early.
type Switchover struct {
	Format      int         `json:"format,omitempty"`
	Hostname    string      `json:"hostname"`              // the primary that must hand over
	Timeline    pg.Timeline `json:"timeline,omitempty"`    // its timeline; 0 means any
	Destination string      `json:"destination,omitempty"` // "" means the best candidate
	ID          string      `json:"id,omitempty"`
	By          string      `json:"by,omitempty"` // the requesting user, for display
	At          string      `json:"at,omitempty"` // time of the request (RFC 3339), for display

	// Due is the scheduled start time (RFC 3339, UTC) by the primary's wall clock. If it is absent,
	// the switchover starts immediately. Tolerance is the maximum delay after Due; the default is
	// switchover.DefaultTolerance.
	Due       time.Time       `json:"due,omitzero"`
	Tolerance record.Duration `json:"tolerance,omitempty"`

	// Prepare is the timeout for the target to catch up while the primary still accepts writes. The
	// default is the election timeout.
	Prepare record.Duration `json:"prepare,omitempty"`

	// Timeout is how long the requester is prepared to wait for the whole switchover; see
	// admin.SwitchoverRequest.
	Timeout record.Duration `json:"timeout,omitempty"`

	// AbandonSlots allows a target that lacks logical slots of the primary.
	AbandonSlots bool `json:"abandon_slots,omitempty"`

	Term   uint64        `json:"term,omitempty"`   // the term in which the primary accepted the request
	Target quorum.Member `json:"target,omitzero"`  // the node that takes over
	Next   uint64        `json:"next,omitempty"`   // the target's term; set at the commit point
	Reason string        `json:"reason,omitempty"` // what the switchover is waiting for, or why it failed
}

// ShownSwitchover returns the value that PatroniFailover should have: the scheduled switchover in
// Patroni's format, or "" if there is none.
func (c Cluster) ShownSwitchover() string {
	asked := c.Switchover.Value
	if c.SwitchoverState.Value != record.SwitchoverScheduled || asked.Due.IsZero() {
		return ""
	}
	return string(Encode(struct {
		Candidate string    `json:"member,omitempty"`
		At        time.Time `json:"scheduled_at"`
	}{asked.Destination, asked.Due}))
}

// SwitchoverCanceled is the start of the Reason of a switchover that an operator has canceled.
const SwitchoverCanceled = "canceled before it started"
