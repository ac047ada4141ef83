package record

import (
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// Loss describes the commits that an election may have lost. That can happen in async mode, with an
// operator's permission, or if the election relied on voters whose disks may have lost WAL. Commits
// that the primary acknowledged after it last published its position are not counted.
type Loss struct {
	Of        quorum.Member `json:"of"`        // the previous primary, or the node with the most WAL
	Published pg.Position   `json:"published"` // that node's last known position
	Bytes     uint64        `json:"bytes"`     // WAL up to that position that the winner lacks
	// Unknown is true if the position of the node in the Of field is unknown or on another
	// timeline.
	Unknown bool `json:"unknown,omitempty"`
	// Missing lists the members that did not vote. If an operator decided the election, the
	// operator confirmed that they were down.
	Missing []quorum.Member `json:"missing,omitempty"`
	// Doubtful lists the voters whose disks may have lost flushed WAL, for example in a power
	// failure. If it is set, commits were lost only if one of those disks really lost WAL.
	Doubtful []quorum.Member `json:"doubtful,omitempty"`
}

// Report explains the result of an election.
type Report struct {
	Opened  string   `json:"opened,omitempty"`  // RFC 3339, on Manager's clock
	Manager string   `json:"manager,omitempty"` // the node that started the election
	Cause   string   `json:"cause"`             // why it was started, as a stable code
	Why     string   `json:"why,omitempty"`     // human-readable form of Cause
	Choice  string   `json:"choice"`            // why the winner was chosen, as a stable code
	Because string   `json:"because,omitempty"` // human-readable form of Choice
	Needed  int      `json:"needed"`            // votes required, unless the recorded primary voted
	By      string   `json:"by,omitempty"`      // the operator who forced the result
	Ballots []Ballot `json:"ballots"`           // one for each node in the quorum record
}

// Ballot is the election result for one node.
type Ballot struct {
	Member   quorum.Member `json:"member"`
	Position pg.Position   `json:"position,omitzero"` // zero if the node reported none
	Priority int           `json:"priority,omitempty"`
	Verdict  string        `json:"verdict"` // a stable code, such as "chosen", "behind" or "priority"
}
