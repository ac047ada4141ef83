package clusterstate

import (
	"errors"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// LeaderState holds the leader's own knowledge of the cluster records. While the leader holds its lock,
// no other node can have changed those records, so this knowledge takes precedence over the store.
type LeaderState struct {
	Self     quorum.Member
	Term     uint64
	Nonce    string
	Timeline pg.Timeline
	Quorum   quorum.Config // while a quorum write has an unknown outcome, the old or new value is safe
	Local    localstate.LocalState
}

// DamagedRecords returns the names of the leader-owned records that were deleted, corrupted or rolled back.
func (l LeaderState) DamagedRecords(now stored.Cluster) []string {
	var names []string
	for _, name := range []string{"status", "replics_info", "timeline", "current_promoting_host"} {
		if slices.Contains(now.Spoilt, name) {
			names = append(names, name)
		}
	}
	if l.Local.SystemID != "" && !l.Local.Creating && now.Initialize.Value != l.Local.SystemID {
		names = append(names, "initialize")
	}
	if _, written := now.History.Value.Find(l.Term); !written {
		names = append(names, "history")
	}
	if l.Local.Misses(now.Quorum.Value) {
		names = append(names, "quorum")
	}
	if now.Failover.Value.ID == 0 {
		names = append(names, "failover_state")
	}
	slices.Sort(names)
	return names
}

// repairVersionGap is the maximum number of quorum versions that a leader may have written since it
// last saved the quorum record locally. A repaired record skips this number of versions.
const repairVersionGap = 10

// Repair returns a transaction that restores the named records to the values that the leader last
// read.
func (l LeaderState) Repair(now stored.Cluster, names []string, nonce string) (dcs.Txn, error) {
	var kept stored.Remembered
	if slices.Contains(names, "history") {
		var err error
		kept, err = stored.Decode[stored.Remembered]("remembered", []byte(l.Local.Remembered))
		if _, ok := kept.History.Find(l.Term); err != nil || !ok {
			return dcs.Txn{}, errors.New("could not repair the history record: this node has not read it during its term; restore the record's previous value")
		}
	}
	keys := now.Keys
	state := stored.FailoverState{
		Format: stored.Format, ID: l.Term, Nonce: l.Nonce, Phase: stored.PhaseTaken, Manager: l.Self.Node, Winner: l.Self,
		Electorate: l.Quorum.D(), Reason: "record repaired by the leader",
	}
	recorded := stored.Quorum{Version: l.Local.SeenQuorum + repairVersionGap}.Next(nonce, l.Quorum)
	var txn dcs.Txn
	for _, r := range []struct {
		key   string
		guard func(string) dcs.Guard
		value []byte
	}{
		{keys.Initialize(), now.Initialize.Guard, []byte(l.Local.SystemID)},
		{keys.Quorum(), now.Quorum.Guard, stored.Encode(recorded)},
		{keys.FailoverState(), now.Failover.Guard, stored.Encode(state)},
		{keys.History(), now.History.Guard, stored.Encode(kept.History)},
		{keys.CurrentPromotingHost(), now.Promoting.Guard, stored.Encode(stored.Promoting{Host: l.Self.Node, Term: l.Term})},
		{keys.Timeline(), now.Timeline.Guard, []byte(l.Timeline.String())},
		{keys.Status(), now.Status.Guard, nil}, // the leader soon republishes this record and the next
		{keys.ReplicsInfo(), now.Replics.Guard, nil},
	} {
		if slices.Contains(names, r.key[len(keys.Prefix()):]) {
			txn.If = append(txn.If, r.guard(r.key))
			txn.Then = append(txn.Then, dcs.Op{Key: r.key, Value: r.value})
		}
	}
	return txn, nil
}
