package operation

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
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Replacement describes one node's data that is to replace all other copies; see
// Client.ReplaceData.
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
	// Promised is the node's promised term; see localstate.LocalState.Pledge.
	Promised uint64 `json:"promised"`
	// LastTerm is the last entry of the history when the operator confirmed the replacement. The
	// primary of that term must have stopped before the confirmation, so that every later commit
	// belongs to a later term. If LastTerm is zero, ReplaceData uses the last term that is not above
	// Promised. If Promised is zero too, the call itself counts as the confirmation.
	LastTerm stored.Term `json:"last_term,omitzero"`
	// After is the generation number of the node's old data. The new generation gets a higher
	// number even if the store has lost the generation record.
	After uint64 `json:"after,omitempty"`
	// Keeper is the node whose old data allows the replacement to be undone; see stored.Generation.
	Keeper string `json:"keeper,omitempty"`
	What   string `json:"what,omitempty"` // description for display
	By     string `json:"by,omitempty"`
	// SingleCopy lets the new primary serve before a replica has the new data, even in strict mode.
	SingleCopy bool `json:"single_copy,omitempty"`
}

// VoidReason explains why the replacement might discard commits that were made after the operator
// confirmed it, or returns "" if the records give no such reason. It compares terms and never
// clocks. Unlike ReplaceData, it has no default for LastTerm: a zero value matches no history.
func (r Replacement) VoidReason(now stored.Cluster) string {
	recorded := now.Quorum.Value
	last := lastTerm(now)
	confirmed := r.LastTerm
	_, applied := r.generationIn(now)
	writable := cmp.Or(now.Maintenance.Master.Value, recorded.Primary.Node)
	switch {
	case applied, len(now.Errs) > 0, recorded.Version == 0:
		return ""
	case now.Follows():
		return "this is a standby cluster, whose data must be replaced in its source cluster"
	case r.Cause == record.GenerationUpgraded && recorded.Primary != r.Before:
		return fmt.Sprintf("the data was upgraded from %s, but %s has become the primary", r.Before, recorded.Primary)
	case r.Cause == record.GenerationUpgraded: // The data of the recorded primary has every commit.
		return ""
	case last.Cause == stored.CauseCreated && recorded.Primary == r.Member: // The cluster was created for this data.
		return ""
	case confirmed.ID == 0 && last.ID != 0:
		return fmt.Sprintf("%s could not establish that term %d (primary %s) ended before the confirmation", r.Member.Node, last.ID, last.Primary)
	// The operator has agreed to discard only the commits from before the confirmation.
	case last.ID > confirmed.ID:
		return fmt.Sprintf("%s became the primary in term %d and may have accepted commits, but the confirmation only covers term %d", last.Primary, last.ID, confirmed.ID)
	case last.ID != confirmed.ID || last.Primary != confirmed.Primary || last.At != confirmed.At:
		return fmt.Sprintf("the history of the cluster does not contain the term that the confirmation covers (%d, primary %s)", confirmed.ID, confirmed.Primary)
	case now.Maintenance.On() && writable != r.Member.Node:
		return fmt.Sprintf("maintenance mode has kept PostgreSQL on %s writable", writable)
	}
	return ""
}

// lastTerm returns the last entry of the history, or the zero value if it is empty.
func lastTerm(now stored.Cluster) stored.Term {
	if history := now.History.Value; len(history) > 0 {
		return history[len(history)-1]
	}
	return stored.Term{}
}

// generationIn returns the data generation that the replacement created, if it has taken effect.
func (r Replacement) generationIn(now stored.Cluster) (stored.Generation, bool) {
	for _, g := range now.Generation.Value.Chain() {
		if g.Nonce == r.Nonce {
			return g, true
		}
	}
	return stored.Generation{}, false
}

// defaultLastTerm returns the value of LastTerm for a caller that has not set it.
func (r Replacement) defaultLastTerm(now stored.Cluster) stored.Term {
	for _, t := range slices.Backward(now.History.Value) {
		if r.Promised == 0 || t.ID <= r.Promised {
			return t
		}
	}
	return stored.Term{}
}

// ReplaceData records, in one transaction, that one node's data replaces all other copies. From
// then on, no other copy can vote, follow the primary or count toward the quorum, including those
// on nodes that are down. That node's vote alone decides the next election. ReplaceData also ends
// maintenance mode, provided that maintenance mode was not keeping another node's server writable.
//
// It returns ErrRefused if there is a leader, or if another node's agent might have continued with
// more recent data. An upgrade is refused unless the node is the recorded primary, which has every
// commit. The error also matches ErrOvertaken if the replacement is void, in which case the operator
// must confirm a new one; see Replacement.VoidReason. The transaction is conditional on the records
// that this decision is based on.
func (c *Client) ReplaceData(ctx context.Context, r Replacement) (stored.Generation, error) {
	var made stored.Generation
	nonce, err := defaults.Nonce(c.cfg.Rand)
	if err != nil {
		return made, err
	}
	at := c.Now()
	applied := func(now stored.Cluster) (found bool) {
		made, found = r.generationIn(now)
		return found
	}
	err = c.Commit(ctx, Write{What: "replace the cluster's data", Applied: applied, Plan: func(now stored.Cluster) (dcs.Txn, error) {
		if applied(now) {
			return dcs.Txn{}, nil
		}
		if r.LastTerm.ID == 0 {
			r.LastTerm = r.defaultLastTerm(now)
		}
		if why := r.VoidReason(now); why != "" {
			return dcs.Txn{}, fmt.Errorf("data replacement %w (%w): %s", ErrRefused, ErrOvertaken, why)
		}
		if why := notReplaceable(now, r); why != "" {
			return dcs.Txn{}, fmt.Errorf("data replacement %w: %s", ErrRefused, why)
		}
		txn, generation := replacementTxn(now, r, nonce, at)
		made = generation
		return txn, nil
	}})
	if err == nil {
		c.cfg.Logger.WarnContext(ctx, "replaced the cluster's data", "by", r.Member.String(), "cause", string(r.Cause), "what", r.What)
	}
	return made, err
}

// otherRunningNodes returns the sorted names of the other nodes whose agent or server is running.
func otherRunningNodes(now stored.Cluster, node string) []string {
	names := slices.Clone(now.Alive)
	for _, h := range now.Members {
		names = append(names, h.Name)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == node })
}

// notReplaceable explains why the data cannot be replaced now and what to do, or returns "".
func notReplaceable(now stored.Cluster, r Replacement) string {
	state := now.Failover.Value
	recorded := now.Quorum.Value
	node := r.Member.Node
	others := otherRunningNodes(now, node)
	isUpgrade := r.Cause == record.GenerationUpgraded
	anotherHasWon := state.Phase == stored.PhaseWon && state.Winner != r.Before
	keptWritable := cmp.Or(now.Maintenance.Master.Value, recorded.Primary.Node)
	switch {
	case len(now.Errs) > 0:
		return "some records are unreadable: " + now.Errs[0].Error()
	case generationIsUnreadable(now):
		return "the generation record is unreadable; restore its previous value, or set it to an empty value"
	case recorded.Version == 0 || !now.Initialize.Exists():
		return "the store has no records for the cluster"
	case now.Leader.Held() && now.Leader.Holder != node:
		return now.Leader.Holder + " is the leader; stop pghad there first"
	case now.Leader.Held():
		return "this node's leader lock has not expired yet"
	case isUpgrade && anotherHasWon:
		return state.Winner.Node + " is about to become the leader"
	case !isUpgrade && len(others) > 0:
		return "stop pghad on all other nodes first: " + strings.Join(others, ", ")
	case now.Maintenance.On() && keptWritable != node:
		return fmt.Sprintf("maintenance mode is on and keeps PostgreSQL on %s writable; turn it off first", keptWritable)
	}
	return ""
}

// generationIsUnreadable reports whether the generation record exists but could not be decoded.
func generationIsUnreadable(now stored.Cluster) bool {
	return now.Generation.Exists() && now.Generation.Value.Format == 0
}

// replacementTxn builds the transaction that records a data replacement. It also returns the new
// data generation.
func replacementTxn(now stored.Cluster, r Replacement, nonce, at string) (dcs.Txn, stored.Generation) {
	keys := now.Keys
	recorded := now.Quorum.Value
	// The new data is the only recorded node, so no older copy can vote or win an election.
	alone := recorded.Alone(r.Member)
	alone.AwaitReplica = alone.AwaitReplica && !r.SingleCopy
	next := recorded.Next(nonce, alone)
	state := stored.FailoverState{
		Format:     stored.Format,
		ID:         max(now.Failover.Value.ID, now.HighestPledge(), r.Promised) + 1,
		Nonce:      nonce,
		Phase:      stored.PhaseTaken,
		Manager:    r.Member.Node,
		Electorate: next.D(),
		Winner:     r.Member,
		Opened:     at,
		Reason:     "data replacement: " + r.What,
	}
	generation := stored.Generation{
		Format:   stored.Format,
		Number:   max(now.Generation.Value.Number, r.After) + 1,
		Nonce:    r.Nonce,
		Cause:    r.Cause,
		Node:     r.Member.Node,
		Term:     state.ID,
		Major:    r.Major,
		Former:   now.Initialize.Value,
		Keeper:   r.Keeper,
		What:     r.What,
		By:       r.By,
		At:       at,
		Previous: newestGenerations(now.Generation.Value, keptGenerations),
	}
	history := now.History.Value.Reused(r.Timeline).With(stored.Term{
		ID:       state.ID,
		Primary:  r.Member.Node,
		Timeline: r.Timeline,
		Parent:   r.Parent,
		SwitchAt: r.SwitchAt,
		At:       at,
		Cause:    stored.CauseReplaced,
		Covers:   now.Status.Value.Committed.Position,
	})
	txn := dcs.Txn{
		If: append(ElectionGuards(now, keys),
			now.History.Guard(keys.History()),
			now.Generation.Guard(keys.Generation()),
			now.Initialize.Guard(keys.Initialize()),
		),
		Then: []dcs.Op{
			{Key: keys.Initialize(), Value: []byte(r.SystemID)},
			{Key: keys.Quorum(), Value: stored.Encode(next)},
			{Key: keys.FailoverState(), Value: stored.Encode(state)},
			{Key: keys.History(), Value: stored.Encode(history)},
			{Key: keys.Generation(), Value: stored.Encode(generation)},
		},
	}
	if now.Maintenance.On() {
		txn.Then = append(txn.Then,
			dcs.Op{Key: keys.Maintenance(), Value: []byte(record.MaintenanceOff)},
			dcs.Op{Key: keys.MaintenanceTS()},
			dcs.Op{Key: keys.MaintenanceMaster()},
		)
	}
	return txn, generation
}

// keptGenerations limits how many earlier generations the generation record lists.
const keptGenerations = 16

// newestGenerations returns the newest n generations in the chain that starts with g, or nil if
// there is none.
func newestGenerations(g stored.Generation, n int) *stored.Generation {
	if g.Number == 0 || n == 0 {
		return nil
	}
	g.Pending = nil
	g.Void = nil
	if g.Previous != nil {
		g.Previous = newestGenerations(*g.Previous, n-1)
	}
	return &g
}

// Announce publishes, for display only, that a node's data is being replaced. The what argument
// describes the replacement; an empty string withdraws the announcement.
func (c *Client) Announce(ctx context.Context, node, what, by string) error {
	return c.AnnounceStep(ctx, node, what, by, "")
}

// AnnounceStep is like Announce, and also publishes the current step unless it is empty.
func (c *Client) AnnounceStep(ctx context.Context, node, what, by, step string) error {
	at := c.Now()
	return c.Commit(ctx, Write{What: "announce a data replacement", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		generation := now.Generation.Value
		pending := generation.Pending
		nodeHasAnnounced := pending != nil && pending.Node == node
		switch {
		case what == "" && !nodeHasAnnounced, generationIsUnreadable(now):
			return dcs.Txn{}, nil
		case what != "" && nodeHasAnnounced && pending.What == what:
			at = pending.At
			if step == "" || step == pending.Step {
				return dcs.Txn{}, nil
			}
		}
		generation.Format = stored.Format
		generation.Pending = nil
		if what != "" {
			generation.Pending = &stored.PendingReplacement{Node: node, What: what, By: by, At: at, Step: step}
		}
		return dcs.Txn{
			If:   []dcs.Guard{now.Generation.Guard(c.cfg.Keys.Generation()), now.Initialize.Guard(c.cfg.Keys.Initialize())},
			Then: []dcs.Op{{Key: c.cfg.Keys.Generation(), Value: stored.Encode(generation)}},
		}, nil
	}})
}

// AnnounceVoid publishes, for display only, that a replacement is void, and withdraws the
// announcement that Announce made for its node. It sets void.At. The notice remains until the next
// replacement takes effect or FinishGeneration is called.
func (c *Client) AnnounceVoid(ctx context.Context, void record.VoidReplacement) error {
	void.At = c.Now()
	return c.Commit(ctx, Write{What: "announce a void data replacement", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		generation := now.Generation.Value
		alreadyAnnounced := generation.Void != nil && *generation.Void == void
		if generationIsUnreadable(now) || alreadyAnnounced {
			return dcs.Txn{}, nil
		}
		if generation.Pending != nil && generation.Pending.Node == void.Node {
			generation.Pending = nil
		}
		generation.Format = stored.Format
		generation.Void = &void
		return dcs.Txn{
			If:   []dcs.Guard{now.Generation.Guard(c.cfg.Keys.Generation())},
			Then: []dcs.Op{{Key: c.cfg.Keys.Generation(), Value: stored.Encode(generation)}},
		}, nil
	}})
}

// FinishGeneration makes every node delete the data that it retained from before the last
// replacement, including nodes that return later. The replacement cannot be undone afterward.
// It also removes the notice of a void replacement. Repeating the call has no effect. A node first
// archives the remaining WAL of that data.
//
// It returns ErrRefused if the store is stale, or if the data was never replaced and there is no
// such notice.
func (c *Client) FinishGeneration(ctx context.Context) error { return c.finishGeneration(ctx, false) }

// FinishGenerationDiscardingWAL is like FinishGeneration, but also deletes WAL that was never archived.
func (c *Client) FinishGenerationDiscardingWAL(ctx context.Context) error {
	return c.finishGeneration(ctx, true)
}

func (c *Client) finishGeneration(ctx context.Context, discardWAL bool) error {
	at := c.Now()
	return c.Commit(ctx, Write{What: "release the previous data", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		generation := now.Generation.Value
		alreadyFinished := !generation.Keeps() && generation.Void == nil
		newlyDiscardsWAL := discardWAL && !generation.DiscardWAL
		switch {
		case generation.Number == 0 && generation.Void == nil:
			return dcs.Txn{}, fmt.Errorf("deleting the previous data %w: no upgrade or restore is recorded for this cluster", ErrRefused)
		case alreadyFinished && !newlyDiscardsWAL:
			return dcs.Txn{}, nil
		case clusterstate.Stale(now) != "":
			return dcs.Txn{}, fmt.Errorf("deleting the previous data %w: %s", ErrRefused, clusterstate.Stale(now))
		}
		generation.Void = nil
		if generation.Keeps() {
			generation.Finished = at
		}
		generation.DiscardWAL = generation.DiscardWAL || discardWAL
		return dcs.Txn{
			If:   []dcs.Guard{now.Generation.Guard(c.cfg.Keys.Generation())},
			Then: []dcs.Op{{Key: c.cfg.Keys.Generation(), Value: stored.Encode(generation)}},
		}, nil
	}})
}
