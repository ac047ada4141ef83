package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// Replacement is data of one node that is to take the place of all other copies: see Operator.ReplaceData.
type Replacement struct {
	// Nonce is chosen once, and names the replacement: calling again with it is a success.
	Nonce string                 `json:"nonce"`
	Cause record.GenerationCause `json:"cause"`
	// Member is the node with the incarnation of the new data, Before with that of what it had, "" if nothing.
	Member quorum.Member `json:"member"`
	Before quorum.Member `json:"before"`
	// SystemID and Major are those of the new data. Timeline is the one that it is on, with the parent and the
	// point that its history file tells, 0 for timeline 1.
	SystemID string      `json:"system_id"`
	Major    int         `json:"major"`
	Timeline pg.Timeline `json:"timeline"`
	Parent   pg.Timeline `json:"parent,omitempty"`
	SwitchAt pg.LSN      `json:"switch_at,omitempty"`
	// Promised is the highest term that the node has promised.
	Promised uint64 `json:"promised"`
	// After is the generation of the node's old data. The new generation gets a higher number even if
	// the store has lost the generation record.
	After uint64 `json:"after,omitempty"`
	// Keeper is the node whose old data is the way back: see record.Generation.
	Keeper string `json:"keeper,omitempty"`
	What   string `json:"what,omitempty"` // for people
	By     string `json:"by,omitempty"`
}

// ReplaceData records the data of one node in place of all other copies, in one transaction: from then on no other
// data of the cluster has a vote, follows the primary, or is counted, also that of nodes which are off. The node's vote alone
// decides the next election. It ends maintenance, which the server of no other node may have been kept writable by.
//
// ErrRefused: there is a leader, or the agent of another node might have gone on with a copy that holds more. An
// upgrade is refused unless the node is the recorded primary, which has every commit.
func (o *Operator) ReplaceData(ctx context.Context, r Replacement) (record.Generation, error) {
	var made record.Generation
	nonce, err := injected.Nonce(o.cfg.Rand)
	if err != nil {
		return made, err
	}
	at := o.now()
	landed := func(now record.Cluster) bool { return now.Generation.Value.Nonce == r.Nonce }
	err = o.commit(ctx, write{what: "replace the data of the cluster", landed: landed, plan: func(now record.Cluster) (dcs.Txn, error) {
		if landed(now) {
			made = now.Generation.Value
			return dcs.Txn{}, nil
		}
		if why := notReplaceable(now, r); why != "" {
			return dcs.Txn{}, fmt.Errorf("replacing the data %w: %s", ErrRefused, why)
		}
		txn, generation := replacing(now, r, nonce, at)
		made = generation
		return txn, nil
	}})
	if err == nil {
		o.cfg.Logger.WarnContext(ctx, "the data of the cluster is replaced", "by", r.Member.String(), "cause", string(r.Cause), "what", r.What)
	}
	return made, err
}

// notReplaceable says why the data cannot be replaced now, and what to do, "" if it can.
func notReplaceable(now record.Cluster, r Replacement) string {
	state, recorded, node := now.Failover.Value, now.Quorum.Value, r.Member.Node
	var others []string
	for _, h := range now.Members {
		if h.Name != node {
			others = append(others, h.Name)
		}
	}
	others = slices.Compact(slices.Sorted(slices.Values(append(others, slices.DeleteFunc(slices.Clone(now.Alive), func(n string) bool { return n == node })...))))
	switch {
	case len(now.Errs) > 0:
		return "the records cannot be read: " + now.Errs[0].Error()
	case now.Generation.Exists() && now.Generation.Value.Format == 0:
		return "the record `generation` cannot be read: write back what it was, or empty it"
	case recorded.Version == 0 || !now.Initialize.Exists():
		return "the store has no records of the cluster"
	case now.Follows():
		return "this is a standby cluster: do it in the cluster that it follows, and then let it copy that again"
	case now.Leader.Held() && now.Leader.Holder != node:
		return now.Leader.Holder + " leads the cluster: stop pghad there first"
	case now.Leader.Held():
		return "the lock `leader` of this node has not expired yet"
	case r.Cause == record.GenerationUpgraded && recorded.Primary != r.Before:
		return fmt.Sprintf("the recorded primary is %s, and this data was made of that of %s: the cluster has gone on without it", recorded.Primary, r.Before)
	case r.Cause == record.GenerationUpgraded && state.Phase == record.PhaseWon && state.Winner != r.Before:
		return state.Winner.Node + " is about to lead the cluster"
	case r.Cause != record.GenerationUpgraded && len(others) > 0:
		return "stop pghad on every other node first: " + strings.Join(others, ", ")
	case now.Maintenance.On() && cmp.Or(now.Maintenance.Master.Value, recorded.Primary.Node) != node:
		return fmt.Sprintf("maintenance is on, and keeps PostgreSQL of %s writable: end it first", cmp.Or(now.Maintenance.Master.Value, recorded.Primary.Node))
	}
	return ""
}

// replacing is the transaction, and the generation that it begins.
func replacing(now record.Cluster, r Replacement, nonce, at string) (dcs.Txn, record.Generation) {
	keys, recorded := now.Keys, now.Quorum.Value
	next := recorded.Next(nonce, quorum.Config{Mode: recorded.Mode, Primary: r.Member})
	state := record.FailoverState{
		Format: record.Format, ID: max(now.Failover.Value.ID, now.HighestPledge(), r.Promised) + 1, Nonce: nonce, Phase: record.PhaseTaken,
		Manager: r.Member.Node, Electorate: next.D(), Winner: r.Member, Opened: at, Reason: "the data was replaced: " + r.What,
	}
	generation := record.Generation{
		Format: record.Format, Number: max(now.Generation.Value.Number, r.After) + 1, Nonce: r.Nonce, Cause: r.Cause, Node: r.Member.Node, Term: state.ID,
		Major: r.Major, Former: now.Initialize.Value, Keeper: r.Keeper, What: r.What, By: r.By, At: at,
		Previous: abridged(now.Generation.Value, keptGenerations),
	}
	history := now.History.Value.Reused(r.Timeline).With(record.Term{
		ID: state.ID, Primary: r.Member.Node, Timeline: r.Timeline, Parent: r.Parent, SwitchAt: r.SwitchAt, At: at, Cause: record.CauseReplaced,
	})
	txn := dcs.Txn{
		If: append(electionGuards(now, keys), now.History.Guard(keys.History()), now.Generation.Guard(keys.Generation()), now.Initialize.Guard(keys.Initialize())),
		Then: []dcs.Op{
			{Key: keys.Initialize(), Value: []byte(r.SystemID)},
			{Key: keys.Quorum(), Value: record.Encode(next)},
			{Key: keys.FailoverState(), Value: record.Encode(state)},
			{Key: keys.History(), Value: record.Encode(history)},
			{Key: keys.Generation(), Value: record.Encode(generation)},
		},
	}
	if now.Maintenance.On() {
		txn.Then = append(txn.Then,
			dcs.Op{Key: keys.Maintenance(), Value: []byte(record.MaintenanceOff)}, dcs.Op{Key: keys.MaintenanceTS()}, dcs.Op{Key: keys.MaintenanceMaster()})
	}
	return txn, generation
}

// keptGenerations limits how many earlier generations the generation record lists.
const keptGenerations = 16

// abridged returns the newest n generations in the chain that starts with g, or nil if there is none.
func abridged(g record.Generation, n int) *record.Generation {
	if g.Number == 0 || n == 0 {
		return nil
	}
	if g.Pending = nil; g.Previous != nil {
		g.Previous = abridged(*g.Previous, n-1)
	}
	return &g
}

// Announce shows people that a node's data is being replaced, or with what: "" that it is not any more.
func (o *Operator) Announce(ctx context.Context, node, what, by string) error {
	at := o.now()
	return o.commit(ctx, write{what: "announce a replacement of the data", plan: func(now record.Cluster) (dcs.Txn, error) {
		generation := now.Generation.Value
		switch pending := generation.Pending; {
		case what == "" && (pending == nil || pending.Node != node), now.Generation.Exists() && generation.Format == 0:
			return dcs.Txn{}, nil
		case what != "" && pending != nil && pending.Node == node && pending.What == what:
			return dcs.Txn{}, nil
		}
		generation.Format, generation.Pending = record.Format, nil
		if what != "" {
			generation.Pending = &record.PendingReplacement{Node: node, What: what, By: by, At: at}
		}
		return dcs.Txn{
			If:   []dcs.Guard{now.Generation.Guard(o.cfg.Keys.Generation()), now.Initialize.Guard(o.cfg.Keys.Initialize())},
			Then: []dcs.Op{{Key: o.cfg.Keys.Generation(), Value: record.Encode(generation)}},
		}, nil
	}})
}

// FinishGeneration has every node delete what it keeps of the data before the last replacement, also nodes that come
// back later. There is no way back from then on. It is nothing where that was asked for already.
//
// ErrRefused: the data was never replaced, or the store is stale.
func (o *Operator) FinishGeneration(ctx context.Context) error {
	at := o.now()
	return o.commit(ctx, write{what: "give up the former data", plan: func(now record.Cluster) (dcs.Txn, error) {
		generation := now.Generation.Value
		switch {
		case generation.Number == 0:
			return dcs.Txn{}, fmt.Errorf("giving up former data %w: no upgrade or restore of this cluster is recorded", ErrRefused)
		case !generation.Keeps():
			return dcs.Txn{}, nil
		case clusterstate.Stale(now) != "":
			return dcs.Txn{}, fmt.Errorf("giving up former data %w: %s", ErrRefused, clusterstate.Stale(now))
		}
		generation.Finished = at
		return dcs.Txn{
			If:   []dcs.Guard{now.Generation.Guard(o.cfg.Keys.Generation())},
			Then: []dcs.Op{{Key: o.cfg.Keys.Generation(), Value: record.Encode(generation)}},
		}, nil
	}})
}
