package admin

import (
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/switchover"
	"github.com/pghad/pghad/internal/clusterstate"
)

// previewStandby is what a switchover in a standby cluster would come to: another node streams from the other
// cluster, and the rest from that node.
func previewStandby(c record.Cluster, req SwitchoverRequest) (SwitchoverPreview, error) {
	leader := c.StandbyLeader.Holder
	said, _ := c.Member(leader)
	p := SwitchoverPreview{Standby: true, From: leader, Timeline: said.Timeline}
	refuse := func(format string, args ...any) (SwitchoverPreview, error) {
		return p, fmt.Errorf("switchover %w: %s", ErrRefused, fmt.Sprintf(format, args...))
	}
	switch state := c.SwitchoverState.Value; {
	case leader == "":
		return refuse("no node of this standby cluster streams from the other cluster")
	case !req.At.IsZero():
		return refuse("this is a standby cluster, where one begins at once: ask for it without a time")
	case req.From != "" && req.From != leader:
		return refuse("the standby leader is %s, not %s", leader, req.From)
	case req.To == leader:
		return refuse("%s is the standby leader already", leader)
	case c.SwitchoverErr != nil:
		return refuse("the records of the last one cannot be read: %v", c.SwitchoverErr)
	case state.Open():
		return refuse("there is one already, %s, and it is %s", fromTo(c.Switchover.Value), state)
	}
	p.Candidates = standbyCandidates(c)
	target, ok := switchover.Choose(p.Candidates, req.To)
	if named, there := p.Candidate(req.To); there && named.NoFailover {
		return refuse("%s may not lead (nofailover)", req.To)
	}
	switch {
	case !ok && req.To != "":
		return refuse("%s does not stream from %s", req.To, leader)
	case !ok:
		return refuse("no node that may lead streams from %s", leader)
	}
	p.Target = target.Node
	return p, nil
}

// standbyCandidates are the other nodes of a standby cluster, as they say themselves.
func standbyCandidates(c record.Cluster) []switchover.Candidate {
	report, _ := clusterstate.LeaderReport(c)
	var candidates []switchover.Candidate
	for _, h := range c.Members {
		said := h.Value
		if h.Name == c.StandbyLeader.Holder {
			continue
		}
		at := report.Flushed
		candidates = append(candidates, switchover.Candidate{
			Member:  quorum.Member{Node: h.Name, Incarnation: said.Incarnation},
			Streams: said.State == "streaming" && said.Follows == c.StandbyLeader.Holder, NoFailover: said.NoFailover, Priority: said.Priority,
			Lag: uint64(at) - min(uint64(at), said.XlogLSN), ReplayLag: said.XlogLSN - min(said.XlogLSN, uint64(said.Replayed)),
		})
	}
	return candidates
}

// leads is the lock of the node that hands over: the leader, or the standby leader.
func leads(c record.Cluster) (key string, lock record.Lock) {
	if c.Follows() {
		return c.Keys.StandbyLeader(), c.StandbyLeader
	}
	return c.Keys.Leader(), c.Leader
}

// endOpenSwitchover ends a switchover that was asked of the standby leader: there will be none any more.
func endOpenSwitchover(c record.Cluster, txn *dcs.Txn) {
	keys, asked := c.Keys, c.Switchover.Value
	if !c.SwitchoverState.Value.Open() {
		return
	}
	asked.Reason = "the standby cluster was promoted"
	txn.If = append(txn.If, c.SwitchoverState.Guard(keys.SwitchoverState()), c.Switchover.Guard(keys.SwitchoverMaster()))
	txn.Then = append(txn.Then, dcs.Op{Key: keys.SwitchoverState(), Value: []byte(record.SwitchoverFailed)},
		dcs.Op{Key: keys.SwitchoverMaster(), Value: record.Encode(asked)})
}
