package ha

import (
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Events contains optional callbacks. They run on the node's own goroutine, so they must return
// promptly and must not call any method of the Node or the Instance but Status.
type Events struct {
	Plan      func(PlanInfo)      // the node's plan or its reason for waiting changed
	Election  func(ElectionInfo)  // this node performed a step of an election
	Office    func(OfficeInfo)    // this node became the leader or stepped down
	Promotion func(PromotionInfo) // this node's server was promoted
	Gate      func(GateInfo)      // the server started to accept client connections
	Rejoin    func(RejoinInfo)    // the node followed, rewound or cloned
	Quorum    func(QuorumInfo)    // the recorded quorum changed
	Start     func(pg.Role)       // the node is about to start its server in that role
	Outage    func(Outage)        // clients can commit again on this node's server
	// Status is called after every observation, even if nothing changed.
	Status func(NodeStatus)
	// Config is called when the cluster-wide configuration record changes.
	Config func(ConfigInfo)
	// Switchover is called when this node advances a switchover to its next phase.
	Switchover func(SwitchoverInfo)
}

// add makes e call the handlers of more after its own.
func (e *Events) add(more Events) {
	e.Plan = chain(e.Plan, more.Plan)
	e.Election = chain(e.Election, more.Election)
	e.Office = chain(e.Office, more.Office)
	e.Promotion = chain(e.Promotion, more.Promotion)
	e.Gate = chain(e.Gate, more.Gate)
	e.Outage = chain(e.Outage, more.Outage)
	e.Rejoin = chain(e.Rejoin, more.Rejoin)
	e.Quorum = chain(e.Quorum, more.Quorum)
	e.Start = chain(e.Start, more.Start)
	e.Status = chain(e.Status, more.Status)
	e.Config = chain(e.Config, more.Config)
	e.Switchover = chain(e.Switchover, more.Switchover)
}

// chain returns a handler that calls both handlers, or nil if both are nil.
func chain[T any](first, second func(T)) func(T) {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}
	return func(info T) {
		first(info)
		second(info)
	}
}

// noteStart calls Events.Start.
func (e *env) noteStart(as pg.Role) {
	if e.cfg.Events.Start != nil {
		e.cfg.Events.Start(as)
	}
}

// PlanInfo describes what the node is doing and why.
type PlanInfo struct {
	Action string
	Why    string
}

// OfficeInfo reports that this node's leadership started or ended.
type OfficeInfo struct {
	Term   uint64
	Begins bool
	Cause  error // why the leadership ended
}

// PromotionInfo describes a promotion.
type PromotionInfo struct {
	Term     uint64
	Timeline pg.Timeline
	SwitchAt pg.LSN
	Took     time.Duration
}

// GateInfo reports that the server accepts client connections. Barrier is the WAL position that the
// quorum members had to flush first.
type GateInfo struct {
	Term    uint64
	Barrier pg.LSN
}

// Outage is a period in which clients could not commit. It has the fields From, To and Why. From is the
// last known write, and To is zero while the outage lasts.
type Outage = stored.Outage

// RejoinInfo describes how the node rejoins the cluster as a replica.
type RejoinInfo struct {
	Term   uint64
	Action string // "follow", "rewind", "clone", or "beside" for a clone that retains the old data
	From   string
	Floor  pg.Position
	Err    error
}

// QuorumInfo describes the recorded quorum after a change.
type QuorumInfo struct {
	Version  uint64
	Recorded quorum.Config
	Why      string
}
