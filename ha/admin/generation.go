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

// Replacement describes one node's data that is to replace all other copies; see
// Operator.ReplaceData.
type Replacement struct {
	// Nonce identifies the replacement. Repeating a call with the same nonce succeeds without
	// further effect.
	Nonce string                 `json:"nonce"`
	Cause record.GenerationCause `json:"cause"`
	// Member is the node with the incarnation of the new data. Before is the node with its previous
	// incarnation, which is "" if it had no data.
	Member quorum.Member `json:"member"`
	Before quorum.Member `json:"before"`
	// SystemID, Major and Timeline describe the new data. Parent and SwitchAt come from its
	// timeline history file, and are 0 for timeline 1.
	SystemID string      `json:"system_id"`
	Major    int         `json:"major"`
	Timeline pg.Timeline `json:"timeline"`
	Parent   pg.Timeline `json:"parent,omitempty"`
	SwitchAt pg.LSN      `json:"switch_at,omitempty"`
	// Promised is the highest term that the node has voted in, followed or chosen for a
	// transaction of its own; see localstate.LocalState.Pledge.
	Promised uint64 `json:"promised"`
	// After is the generation number of the node's old data. The new generation gets a higher
	// number even if the store has lost the generation record.
	After uint64 `json:"after,omitempty"`
	// Keeper is the node whose old data allows the replacement to be undone; see record.Generation.
	Keeper string `json:"keeper,omitempty"`
	What   string `json:"what,omitempty"` // description for display
	By     string `json:"by,omitempty"`
}

// ReplaceData records, in one transaction, that one node's data replaces all other copies. From
// then on, no other copy can vote, follow the primary or count toward the quorum, including those
// on nodes that are down. That node's vote alone decides the next election. ReplaceData also ends
// maintenance mode, provided that maintenance mode was not keeping another node's server writable.
//
// It returns ErrRefused if there is a leader, or if another node's agent might have continued with
// more recent data. An upgrade is refused unless the node is the recorded primary, which has every
// commit.
func (o *Operator) ReplaceData(ctx context.Context, r Replacement) (record.Generation, error) {
	var made record.Generation
	nonce, err := injected.Nonce(o.cfg.Rand)
	if err != nil {
		return made, err
	}
	at := o.now()
	applied := func(now record.Cluster) bool { return now.Generation.Value.Nonce == r.Nonce }
	err = o.commit(ctx, write{what: "replace the cluster's data", applied: applied, plan: func(now record.Cluster) (dcs.Txn, error) {
		if applied(now) {
			made = now.Generation.Value
			return dcs.Txn{}, nil
		}
		if why := notReplaceable(now, r); why != "" {
			return dcs.Txn{}, fmt.Errorf("data replacement %w: %s", ErrRefused, why)
		}
		txn, generation := replacementTxn(now, r, nonce, at)
		made = generation
		return txn, nil
	}})
	if err == nil {
		o.cfg.Logger.WarnContext(ctx, "replaced the cluster's data", "by", r.Member.String(), "cause", string(r.Cause), "what", r.What)
	}
	return made, err
}

// notReplaceable explains why the data cannot be replaced now and what to do, or returns "".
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
		return "some records are unreadable: " + now.Errs[0].Error()
	case now.Generation.Exists() && now.Generation.Value.Format == 0:
		return "the generation record is unreadable; restore its previous value, or set it to an empty value"
	case recorded.Version == 0 || !now.Initialize.Exists():
		return "the store has no records for the cluster"
	case now.Follows():
		return "this is a standby cluster; run the operation on the source cluster, and then re-clone this one"
	case now.Leader.Held() && now.Leader.Holder != node:
		return now.Leader.Holder + " is the leader; stop pghad there first"
	case now.Leader.Held():
		return "this node's leader lock has not expired yet"
	case r.Cause == record.GenerationUpgraded && recorded.Primary != r.Before:
		return fmt.Sprintf("the recorded primary is %s, but this data was upgraded from %s; the cluster has moved on since then", recorded.Primary, r.Before)
	case r.Cause == record.GenerationUpgraded && state.Phase == record.PhaseWon && state.Winner != r.Before:
		return state.Winner.Node + " is about to become the leader"
	case r.Cause != record.GenerationUpgraded && len(others) > 0:
		return "stop pghad on all other nodes first: " + strings.Join(others, ", ")
	case now.Maintenance.On() && cmp.Or(now.Maintenance.Master.Value, recorded.Primary.Node) != node:
		return fmt.Sprintf("maintenance mode is on and keeps PostgreSQL on %s writable; turn it off first", cmp.Or(now.Maintenance.Master.Value, recorded.Primary.Node))
	}
	return ""
}

// replacementTxn builds the transaction that records a data replacement. It also returns the new
// data generation.
func replacementTxn(now record.Cluster, r Replacement, nonce, at string) (dcs.Txn, record.Generation) {
	keys, recorded := now.Keys, now.Quorum.Value
	next := recorded.Next(nonce, quorum.Config{Mode: recorded.Mode, Primary: r.Member})
	state := record.FailoverState{
		Format: record.Format, ID: max(now.Failover.Value.ID, now.HighestPledge(), r.Promised) + 1, Nonce: nonce, Phase: record.PhaseTaken,
		Manager: r.Member.Node, Electorate: next.D(), Winner: r.Member, Opened: at, Reason: "data replacement: " + r.What,
	}
	generation := record.Generation{
		Format: record.Format, Number: max(now.Generation.Value.Number, r.After) + 1, Nonce: r.Nonce, Cause: r.Cause, Node: r.Member.Node, Term: state.ID,
		Major: r.Major, Former: now.Initialize.Value, Keeper: r.Keeper, What: r.What, By: r.By, At: at,
		Previous: newestGenerations(now.Generation.Value, keptGenerations),
	}
	history := now.History.Value.Reused(r.Timeline).With(record.Term{
		ID: state.ID, Primary: r.Member.Node, Timeline: r.Timeline, Parent: r.Parent, SwitchAt: r.SwitchAt, At: at, Cause: record.CauseReplaced,
		Covers: now.Status.Value.Committed.Position,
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

// newestGenerations returns the newest n generations in the chain that starts with g, or nil if
// there is none.
func newestGenerations(g record.Generation, n int) *record.Generation {
	if g.Number == 0 || n == 0 {
		return nil
	}
	if g.Pending = nil; g.Previous != nil {
		g.Previous = newestGenerations(*g.Previous, n-1)
	}
	return &g
}

// Announce publishes, for display only, that a node's data is being replaced. The what argument
// describes the replacement; an empty string withdraws the announcement.
func (o *Operator) Announce(ctx context.Context, node, what, by string) error {
	at := o.now()
	return o.commit(ctx, write{what: "announce a data replacement", plan: func(now record.Cluster) (dcs.Txn, error) {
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

// FinishGeneration makes every node delete the data that it retained from before the last
// replacement, including nodes that return later. The replacement cannot be undone afterward.
// Repeating the call has no effect.
//
// It returns ErrRefused if the data was never replaced or the store is stale.
func (o *Operator) FinishGeneration(ctx context.Context) error {
	at := o.now()
	return o.commit(ctx, write{what: "release the previous data", plan: func(now record.Cluster) (dcs.Txn, error) {
		generation := now.Generation.Value
		switch {
		case generation.Number == 0:
			return dcs.Txn{}, fmt.Errorf("deleting the previous data %w: no upgrade or restore is recorded for this cluster", ErrRefused)
		case !generation.Keeps():
			return dcs.Txn{}, nil
		case clusterstate.Stale(now) != "":
			return dcs.Txn{}, fmt.Errorf("deleting the previous data %w: %s", ErrRefused, clusterstate.Stale(now))
		}
		generation.Finished = at
		return dcs.Txn{
			If:   []dcs.Guard{now.Generation.Guard(o.cfg.Keys.Generation())},
			Then: []dcs.Op{{Key: o.cfg.Keys.Generation(), Value: record.Encode(generation)}},
		}, nil
	}})
}
