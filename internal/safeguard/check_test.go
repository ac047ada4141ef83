package safeguard_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func keysOf(namespace string) record.Keys {
	keys, err := record.NewKeys(namespace, "shop")
	if err != nil {
		panic(err)
	}
	return keys
}

// cluster returns the records of a cluster with system identifier 7 and one term for each cause.
// Every random value is derived from name. Node a is the leader.
func cluster(name string, causes ...stored.Cause) stored.Cluster {
	now := stored.Cluster{Keys: keysOf("service"), Leader: stored.Lock{Holder: "a", Created: 1}}
	now.Initialize.Value = "7"
	for i, cause := range append([]stored.Cause{stored.CauseCreated}, causes...) {
		id := uint64(i + 1)
		nonce := fmt.Sprint(name, id)
		primary := quorum.Member{Node: "a", Incarnation: nonce}
		now.History.Value = append(now.History.Value, stored.Term{ID: id, Primary: "a", Timeline: 1, At: nonce, Cause: cause})
		now.Failover.Value = stored.FailoverState{ID: id, Nonce: nonce, Phase: stored.PhaseTaken, Winner: primary}
		now.Quorum.Value = stored.Quorum{Version: id, Nonce: nonce, Primary: primary}
		if cause == stored.CauseReplaced {
			now.Generation.Value = stored.Generation{Number: now.Generation.Value.Number + 1, Term: id, Node: "a", At: nonce, Former: "7", Keeper: "c"}
		}
	}
	now.History.Value[0].Origin = name
	return now
}

const (
	failover = stored.CauseFailover
	replaced = stored.CauseReplaced
)

// nodeB returns the facts of replica b, which last saw the cluster in its second term.
func nodeB(now stored.Cluster) safeguard.Facts {
	return safeguard.Facts{
		Node: "b", State: safeguard.Reset(localstate.LocalState{}, "life", cluster("ours", failover)), Records: now,
		Data: safeguard.Data{Present: true, SystemID: "7"}, WAL: safeguard.WAL{End: at(1, 100), AtEnd: safeguard.Same},
		Marker: safeguard.Marker{Term: 1}, HasMarker: true,
	}
}

func addB(f *safeguard.Facts) {
	f.Records.Quorum.Value.Members = []quorum.Member{{Node: "b", Incarnation: "life"}}
}

func standby(origin string) stored.Cluster {
	now := cluster("ours", failover, failover)
	now.History.Value, now.Leader = nil, stored.Lock{}
	now.Quorum.Value = now.Quorum.Value.Follow("demoted", stored.Standby{Origin: origin})
	return now
}

// TestJudgeByOrigin uses a node that has no committed position.
func TestJudgeByOrigin(t *testing.T) {
	t.Parallel()
	later := func(name string) stored.Cluster { return cluster(name, failover, failover, failover) }
	promoted := func(f *safeguard.Facts) {
		f.Records.History.Value = stored.History{{ID: 5, Primary: "a", At: "promoted", Cause: stored.CausePromoted}}
	}
	for name, c := range map[string]struct {
		now    stored.Cluster
		change func(*safeguard.Facts)
		want   error
	}{
		"later records":   {now: later("ours")},
		"earlier records": {now: cluster("ours"), want: safeguard.ErrStale},
		"a cluster with the same name and system identifier": {now: later("theirs"), want: safeguard.ErrForeign},
		"such a cluster created in the same second": {now: later("theirs"), want: safeguard.ErrForeign, change: func(f *safeguard.Facts) {
			f.Records.History.Value[0].At = "ours1"
		}},
		"such a cluster without an origin": {now: later("theirs"), want: safeguard.ErrForeign, change: func(f *safeguard.Facts) {
			f.Records.History.Value[0].Origin = ""
		}},
		"an earlier release dropped the origin": {now: later("ours"), change: func(f *safeguard.Facts) {
			f.Records.History.Value[0].Origin = ""
		}},
		"the history was trimmed": {now: later("ours"), change: func(f *safeguard.Facts) {
			f.Records.History.Value = f.Records.History.Value[3:]
			f.Records.History.Value[0].Origin = "ours"
		}},
		"a quorum that names the node": {now: later("theirs"), change: addB, want: safeguard.ErrForeign},
		"only the election is known": {now: later("theirs"), change: func(f *safeguard.Facts) {
			f.Records.Failover.Value.Nonce = "ours2"
		}},
		"only the quorum is known": {now: later("theirs"), change: func(f *safeguard.Facts) {
			f.Records.Quorum.Value.Nonce = "ours2"
		}},
		"demoted":                    {now: standby("ours")},
		"another standby cluster":    {now: standby("theirs"), want: safeguard.ErrForeign},
		"a promoted standby cluster": {now: later("theirs"), change: promoted, want: safeguard.ErrForeign},
		"promoted by an earlier release": {now: cluster("ours", failover, failover, failover, failover), change: func(f *safeguard.Facts) {
			f.State = safeguard.Reset(localstate.LocalState{}, "life", standby("ours"))
			promoted(f)
		}},
		"an empty store":       {want: safeguard.ErrStale},
		"a node without state": {now: later("theirs"), change: func(f *safeguard.Facts) { f.State = localstate.LocalState{} }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := nodeB(c.now)
			if c.change != nil {
				c.change(&f)
			}
			require.ErrorIs(t, safeguard.Judge(f.State, safeguard.Remembered(f.State), f.Records), c.want)
		})
	}
}

// permitted returns facts under which the action is allowed.
func permitted(action safeguard.Action) safeguard.Facts {
	f := nodeB(cluster("ours", failover, replaced))
	switch action {
	case safeguard.DeleteRetired, safeguard.ReuseRetired:
		f.Marker.Number, f.Marker.Term, f.Records.Generation.Value.Finished = 1, 3, "today"
	case safeguard.DeleteSuperseded:
		f.State.Aside = rejoin.AsideGivenUp
	default:
	}
	return f
}

// TestCheck starts with facts that permit an action, and invalidates one precondition at a time.
func TestCheck(t *testing.T) {
	t.Parallel()
	type facts = safeguard.Facts
	var (
		overwrite    = []safeguard.Action{safeguard.Overwrite}
		retire       = []safeguard.Action{safeguard.Retire}
		deleteOld    = []safeguard.Action{safeguard.DeleteRetired}
		onRetired    = []safeguard.Action{safeguard.ReuseRetired, safeguard.DeleteRetired}
		followers    = append([]safeguard.Action{safeguard.Retire}, onRetired...)
		replacements = append([]safeguard.Action{safeguard.Replace}, followers...)
		all          = append([]safeguard.Action{safeguard.Overwrite}, replacements...)
	)
	stateless := func(f *facts) { f.State = localstate.LocalState{} }
	for _, c := range []struct {
		name    string
		actions []safeguard.Action
		change  func(*facts)
		want    error
	}{
		{"every proof", append([]safeguard.Action{safeguard.DeleteSuperseded, safeguard.DeleteClone, safeguard.Abandon}, all...), func(*facts) {}, nil},
		{"unknown action", []safeguard.Action{"format the disk"}, func(*facts) {}, safeguard.ErrNotOrdered},

		{"foreign records", all, func(f *facts) {
			f.Records = cluster("theirs", failover, replaced)
			f.Records.Generation.Value.Finished = "today"
		}, safeguard.ErrForeign},
		{"unreadable record", all, func(f *facts) { f.Records.Errs = []error{errors.New("corrupt")} }, safeguard.ErrUnproven},
		{"no history", all, func(f *facts) { f.Records.History.Value = nil }, safeguard.ErrUnproven},
		{"node has seen a later term", all, func(f *facts) { f.State.SeenTerm = 9 }, safeguard.ErrStale},
		{"node has seen a later quorum", all, func(f *facts) { f.State.SeenQuorum = 9 }, safeguard.ErrStale},
		{"another node has seen a later term", all, func(f *facts) {
			f.Records.Members = []stored.Host{{Name: "c"}}
			f.Records.Members[0].Value.Remembers = &stored.Remembered{SystemID: "7", Term: 9}
		}, safeguard.ErrStale},
		{"records lack the term of the committed position", all, func(f *facts) {
			f.State.Committed, f.Records.History.Value[1].At = committedAt(2, at(1, 100)), "other"
		}, safeguard.ErrForeign},
		{"records were rebuilt without the node's last term", retire, func(f *facts) {
			f.Records = cluster("ours", failover, stored.CauseRebuilt, replaced)
			f.Records.History.Value[1].At = "other"
		}, nil},
		{"records of a copy that lacks the committed position", all, func(f *facts) {
			f.State.Committed, f.Records.History.Value[2].Covers = committedAt(2, at(1, 100)), at(1, 90)
		}, safeguard.ErrForeign},
		{"node without state", followers, stateless, safeguard.ErrUnproven},
		{"node without state, same system", []safeguard.Action{safeguard.Overwrite, safeguard.Replace}, stateless, nil},
		{"node without state, other system", []safeguard.Action{safeguard.Overwrite, safeguard.Replace}, func(f *facts) {
			f.State, f.Data.SystemID = localstate.LocalState{}, "8"
		}, safeguard.ErrForeign},
		{"data of another system", []safeguard.Action{safeguard.Overwrite, safeguard.Retire}, func(f *facts) { f.Data.SystemID = "8" }, safeguard.ErrForeign},
		{"data from before several upgrades", retire, func(f *facts) {
			f.Data.SystemID, f.Records.Generation.Value.Previous = "5", &stored.Generation{Number: 1, Former: "5"}
		}, nil},
		{"data from before upgrades by an earlier release", retire, func(f *facts) {
			f.Records.Initialize.Value, f.Records.Generation.Value.Former = "9", "8"
		}, nil},

		{"quorum member", overwrite, addB, safeguard.ErrNeeded},
		{"released quorum member", overwrite, func(f *facts) { addB(f); f.Released = true }, nil},
		{"quorum member below its minimum recovery point", overwrite, func(f *facts) { addB(f); f.State.Floor = pg.Position{Timeline: 1, LSN: 1} }, nil},
		{"no leader", overwrite, func(f *facts) { f.Records.Leader = stored.Lock{} }, safeguard.ErrNeeded},
		{"ahead of the primary", overwrite, func(f *facts) { f.State.Ahead = true }, safeguard.ErrCommitted},
		{"ahead of the primary, reinit", overwrite, func(f *facts) { f.State.Ahead, f.Ordered = true, true }, nil},
		{"standby cluster", overwrite, func(f *facts) { f.Records = standby("ours") }, nil},
		{"lost bootstrap race", overwrite, func(f *facts) { f.State, f.Data.SystemID = localstate.LocalState{Creating: true}, "8" }, nil},

		{"quorum member", retire, addB, safeguard.ErrNotOrdered},
		{"data is of this generation", retire, func(f *facts) { f.Marker.Term = 3 }, safeguard.ErrNotOrdered},
		{"generation record of another cluster", followers, func(f *facts) { f.Records.History.Value[2].Cause = failover }, safeguard.ErrNotOrdered},
		{"generation record lost", retire, func(f *facts) { f.Records.Generation.Value = stored.Generation{} }, nil},
		{"--finish of another cluster", deleteOld, func(f *facts) { f.Records.Generation.Value.At = "other" }, safeguard.ErrNotOrdered},
		{"data is of another generation", onRetired, func(f *facts) { f.Marker.Term = 2 }, safeguard.ErrNotOrdered},
		{"unarchived WAL", deleteOld, func(f *facts) { f.Unarchived = true }, safeguard.ErrNeeded},
		{"no --finish", deleteOld, func(f *facts) { f.Records.Generation.Value.Finished = "" }, safeguard.ErrNotOrdered},
		{"next replacement in progress", deleteOld, func(f *facts) { f.Replacing = "next" }, safeguard.ErrNotOrdered},
		{"new data only on the primary", deleteOld, func(f *facts) { f.Data = safeguard.Data{} }, nil},
		{"new data only on this node", deleteOld, func(f *facts) { f.Records.Leader = stored.Lock{} }, nil},
		{"no new data", deleteOld, func(f *facts) { f.Data, f.Records.Leader = safeguard.Data{}, stored.Lock{} }, safeguard.ErrNeeded},
		{"new data is incomplete", deleteOld, func(f *facts) { f.State.Copying, f.Records.Leader = true, stored.Lock{} }, safeguard.ErrNeeded},
		{"node keeps the data for --undo", onRetired[:1], func(f *facts) { f.Records.Generation.Value.Keeper = "b" }, safeguard.ErrNeeded},

		{"clone has not caught up", []safeguard.Action{safeguard.DeleteSuperseded}, func(f *facts) { f.State.Aside = rejoin.AsideVote }, safeguard.ErrNeeded},
		{"clone has caught up", []safeguard.Action{safeguard.DeleteClone}, func(f *facts) { f.State.Aside = rejoin.AsideGivenUp }, safeguard.ErrNeeded},
		{"replacement has taken effect", []safeguard.Action{safeguard.Abandon}, func(f *facts) { f.Replacing = "life" }, safeguard.ErrNeeded},
	} {
		for _, action := range c.actions {
			t.Run(string(action)+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				f := permitted(action)
				c.change(&f)
				require.ErrorIs(t, safeguard.Check(action, f), c.want)
			})
		}
	}
}

// TestMarkerOfAFormerCluster verifies that an old marker does not hide the data replacements of a
// cluster that was re-created with lower term numbers.
func TestMarkerOfAFormerCluster(t *testing.T) {
	t.Parallel()
	f := nodeB(cluster("ours", failover))
	f.Marker.Term = 90
	require.Equal(t, uint64(2), safeguard.Next(f).Marker.Term)
}
