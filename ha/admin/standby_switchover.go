package admin

import (
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/stored"
)

// previewStandby previews a switchover in a standby cluster. The target starts streaming from the
// source cluster, and the other nodes stream from the target.
func previewStandby(c stored.Cluster, req SwitchoverRequest) (SwitchoverPreview, error) {
	leader := c.StandbyLeader.Holder
	info, _ := c.Member(leader)
	p := SwitchoverPreview{Standby: true, From: leader, Timeline: info.Timeline}
	refuse := func(format string, args ...any) (SwitchoverPreview, error) {
		return p, fmt.Errorf("switchover %w: %s", ErrRefused, fmt.Sprintf(format, args...))
	}
	switch state := c.SwitchoverState.Value; {
	case leader == "":
		return refuse("this standby cluster has no standby leader")
	case !req.At.IsZero():
		return refuse("a switchover in a standby cluster cannot be scheduled; omit the time")
	case req.From != "" && req.From != leader:
		return refuse("the standby leader is %s, not %s", leader, req.From)
	case req.To == leader:
		return refuse("%s is already the standby leader", leader)
	case c.SwitchoverErr != nil:
		return refuse("the records of the previous switchover are unreadable: %v", c.SwitchoverErr)
	case state.Open():
		return refuse("another switchover %s is in phase %s", describeSwitchover(c.Switchover.Value), state)
	}
	p.Candidates = standbyCandidates(c)
	target, ok := switchover.Choose(p.Candidates, req.To)
	if named, present := p.candidate(req.To); present && named.NoFailover {
		return refuse("%s has the nofailover tag", req.To)
	}
	switch {
	case !ok && req.To != "":
		return refuse("%s is not streaming from %s", req.To, leader)
	case !ok:
		return refuse("no eligible node is streaming from %s", leader)
	}
	p.Target = target.Node
	return p, nil
}

// standbyCandidates returns the other nodes of a standby cluster as candidates, based on their own
// records.
func standbyCandidates(c stored.Cluster) []switchover.Candidate {
	report, _ := clusterstate.LeaderReport(c)
	var candidates []switchover.Candidate
	for _, h := range c.Members {
		info := h.Value
		if h.Name == c.StandbyLeader.Holder {
			continue
		}
		at := report.Flushed
		candidates = append(candidates, switchover.Candidate{
			Member:  quorum.Member{Node: h.Name, Incarnation: info.Incarnation},
			Streams: info.State == "streaming" && info.Follows == c.StandbyLeader.Holder, NoFailover: info.NoFailover, Priority: info.Priority,
			Lag: uint64(at) - min(uint64(at), info.XlogLSN), ReplayLag: info.XlogLSN - min(info.XlogLSN, uint64(info.Replayed)),
		})
	}
	return candidates
}

// leaderLock returns the leader lock, or the standby leader lock in a standby cluster.
func leaderLock(c stored.Cluster) (key string, lock stored.Lock) {
	if c.Follows() {
		return c.Keys.StandbyLeader(), c.StandbyLeader
	}
	return c.Keys.Leader(), c.Leader
}

// endOpenSwitchover marks a pending switchover of the standby leader as failed, because a promoted
// cluster has no standby leader.
func endOpenSwitchover(c stored.Cluster, txn *dcs.Txn) {
	keys := c.Keys
	request := c.Switchover.Value
	if !c.SwitchoverState.Value.Open() {
		return
	}
	request.Reason = "the standby cluster was promoted"
	txn.If = append(txn.If, c.SwitchoverState.Guard(keys.SwitchoverState()), c.Switchover.Guard(keys.SwitchoverMaster()))
	txn.Then = append(txn.Then, dcs.Op{Key: keys.SwitchoverState(), Value: []byte(record.SwitchoverFailed)},
		dcs.Op{Key: keys.SwitchoverMaster(), Value: stored.Encode(request)})
}
