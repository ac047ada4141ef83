package clusterview

import (
	"strings"

	"github.com/pghad/pghad/ha/view"
)

// View adds what only the text output needs.
type View struct {
	view.View

	// unverified is true if the verdict could not be confirmed because no server was reachable.
	unverified bool
	// shortNames removes incarnation suffixes from text output. It may be nil.
	shortNames *strings.Replacer
}

//nolint:revive // Package view documents these types.
type (
	Quorum         = view.Quorum
	Member         = view.Member
	Election       = view.Election
	Handover       = view.Handover
	Vote           = view.Vote
	Switchover     = view.Switchover
	Maintenance    = view.Maintenance
	Data           = view.Data
	Node           = view.Node
	Explanation    = view.Explanation
	Lock           = view.Lock
	Term           = view.Term
	QuorumDetail   = view.QuorumDetail
	ElectionDetail = view.ElectionDetail
	NodeStatus     = view.NodeStatus
	Report         = view.Report
	Ballot         = view.Ballot
)

// StandbyLeader is the role of the node in a standby cluster that streams from the source cluster.
const StandbyLeader = "standby_leader"

// Witness is the role of a node that stores only WAL. It has that role even while it is down.
const Witness = "witness"

// Values of Node.Quorum.
const (
	InQuorumPrimary = "primary" // the recorded primary
	InQuorumMember  = "member"
	// OldIncarnation means that the quorum contains an earlier incarnation of the node. The current
	// incarnation does not count.
	OldIncarnation = "former life"
	NotCounted     = ""
)
