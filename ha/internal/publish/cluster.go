package publish

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// maxOps keeps a transaction within what stores take.
const maxOps = 32

// Lead says whether the leader writes `status` and `replics_info`, and what it has to say of itself with them. status
// has what the leader alone knows, and timeline is that of its server.
func (s *State) Lead(v View, status record.Status, timeline pg.Timeline) Plan {
	own, awaited := s.own(v, v.Timing.Observe), v.awaitedStatus(status)
	if own.Why == "" && awaited == "" && v.Now.Sub(s.cluster.at) < v.Timing.Observe {
		return Plan{}
	}
	var lost []string
	status.Nodes, lost = s.opinions(v)
	status.Format, status.Leader, status.Flushed, status.Slots = record.Format, v.Name, v.Server.Flushed, v.slots()
	next := written{says: ofCluster{status, v.Server.Senders}, lsn: v.Server.Flushed, at: v.Now}
	why := cmp.Or(own.Why, awaited, s.cluster.outdated(next, v.Timing.Observe, v.Timing))
	if why == "" {
		return Plan{}
	}
	now, keys := v.Records, v.Records.Keys
	replics := record.ReplicsInfo{
		Format: record.Format, Sampled: v.Wall.UTC(), Senders: v.Server.Senders, Seen: now.SeenBy(timeline, v.Server.Flushed, v.Server.Senders),
	}
	plan := Plan{Why: why, Effect: "office/publish", LostSlots: lost, member: own.member, cluster: next}
	plan.Txn.If = append([]dcs.Guard{now.Status.Guard(keys.Status()), now.Replics.Guard(keys.ReplicsInfo())}, own.Txn.If...)
	plan.Txn.Then = []dcs.Op{{Key: keys.Status(), Value: record.Encode(status)}, {Key: keys.ReplicsInfo(), Value: record.Encode(replics)}}
	for _, vote := range now.Votes { // of elections that have ended
		if vote.ID < status.Term && len(plan.Txn.Then) < maxOps {
			plan.Txn.Then = append(plan.Txn.Then, dcs.Op{Key: vote.Key, Delete: true})
		}
	}
	plan.Txn.Then = append(plan.Txn.Then, own.Txn.Then...)
	return plan
}

// ofCluster are `status` and what `replics_info` is made of.
type ofCluster struct {
	status  record.Status
	senders []pg.Walsender
}

// standing has lags in steps of what is a little: a replica that has caught up is news, also where the primary writes
// nothing more.
func (c ofCluster) standing() any {
	lags := map[string]uint64{}
	for node, opinion := range c.status.Nodes {
		lags[node] = opinion.Lag / aLittle
	}
	return []any{c.status.Standing(), record.ReplicsInfo{Senders: c.senders}.Standing(), lags}
}

// awaitedStatus says what other nodes wait for in status, "" if there is nothing.
func (v View) awaitedStatus(status record.Status) string {
	said := v.Records.Status.Value
	if said.Format == 0 || v.Records.Replics.Value.Format == 0 {
		return "there is no record"
	}
	if said.Stalled != status.Stalled {
		return "stalled commits"
	}
	for _, answers := range []struct{ next, said map[string]string }{{status.Spared, said.Spared}, {status.Beside, said.Beside}} {
		for _, node := range slices.Sorted(maps.Keys(answers.next)) {
			if answers.said[node] != answers.next[node] {
				return "answer to " + node
			}
		}
	}
	return ""
}

// slots are the permanent physical slots that this server has, and from where on each keeps WAL: standbys follow them.
// That of the archive is a primary's.
func (v View) slots() map[string]pg.LSN {
	from := map[string]pg.LSN{}
	if at, archives := v.Server.SlotsFrom[pg.ArchiveSlot]; archives && v.Server.IsPrimary() {
		from[pg.ArchiveSlot] = at
	}
	for _, slot := range v.Slots {
		if at, there := v.Server.SlotsFrom[slot.Name]; there && !slot.Logical() {
			from[slot.Name] = at
		}
	}
	return from
}

// opinions is what the leader says of each node that has a record, is a member of the quorum, or has a replication slot
// here: one that is away stays in the picture until an operator removes it. lost are those whose slot was just found to
// have lost WAL.
func (s *State) opinions(v View) (nodes map[string]record.NodeStatus, lost []string) {
	nodes = map[string]record.NodeStatus{v.Name: {Health: "alive", Stream: "none"}}
	for _, node := range v.others() {
		opinion := record.NodeStatus{Health: "unknown", Stream: "none"}
		if slices.Contains(v.Records.Alive, node) {
			opinion.Health = "alive"
		}
		for _, sender := range v.Server.Senders {
			member, err := quorum.ParseMember(sender.Name)
			if err != nil || member.Node != node {
				continue
			}
			opinion.Stream, opinion.Sync = sender.State, sender.Sync
			if sender.Flush != 0 && sender.Flush < v.Server.Flushed { // one that has just connected has not said what it has
				opinion.Lag = uint64(v.Server.Flushed - sender.Flush)
			}
			opinion.LagTime = record.Duration(s.flushed.since(sender.Replay, v.Now).Truncate(time.Second))
		}
		before := v.Records.Status.Value.Nodes[node] // also by an earlier leader
		switch from, there := v.Server.SlotsFrom[record.SlotName(node)]; {
		case !there || opinion.Stream != "none":
		case from > 0:
			opinion.HeldWAL = uint64(v.Server.Flushed - min(from, v.Server.Flushed))
		default: // the slot has reached its limit
			if opinion.SlotLost = before.SlotLost; opinion.SlotLost.IsZero() {
				opinion.SlotLost, lost = v.Wall.UTC().Truncate(time.Second), append(lost, node)
			}
		}
		if _, there := v.Records.Member(node); !there {
			opinion.Seen, opinion.Said = s.sightings.last(node, before)
		}
		nodes[node] = opinion
	}
	return nodes, lost
}

// others are the nodes that the leader says something of.
func (v View) others() []string {
	var nodes []string
	for _, h := range v.Records.Members {
		nodes = append(nodes, h.Name)
	}
	for _, m := range v.Records.Quorum.Value.D() {
		nodes = append(nodes, m.Node)
	}
	removed := v.Records.Removed()
	stays := func(node string) bool { return !slices.Contains(removed, node) }
	for _, slot := range v.Server.Slots {
		if node, ok := record.SlotNode(slot); ok && stays(node) {
			nodes = append(nodes, node)
		}
	}
	for node := range v.Records.Status.Value.Nodes { // an earlier leader has named it
		if stays(node) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return slices.DeleteFunc(slices.Compact(nodes), func(node string) bool { return node == "" || node == v.Name })
}
