package journal

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// MayCreate reports whether this is a disaster recovery in which the store was lost too: the store
// has no cluster, and this node has never belonged to one. A node that remembers a cluster must not
// create another, because an empty store may just be the wrong store.
func (n *Node) MayCreate(now stored.Cluster, w Work) bool {
	f, err := n.facts(now)
	if err != nil || w.Replacement.Cause != record.GenerationRestored {
		return false
	}
	remembersCluster := f.State.SystemID != ""
	recordsReadable := len(now.Errs) == 0 // An unreadable record may describe a cluster.
	hasRecords := now.Initialize.Exists() || now.Quorum.Exists() || now.History.Exists()
	return !remembersCluster && recordsReadable && !hasRecords
}

// Create writes the records of a new cluster that has no leader. [Node.Record] then records the
// data replacement, as it does for a cluster whose store survived. Nothing shows how many nodes the
// lost cluster had, so it counts as one with replicas.
func (n *Node) Create(ctx context.Context, store dcs.Store, keys record.Keys, w Work) error {
	r := w.Replacement
	nonce := rand.Text()
	settings := record.Config{Format: stored.Format, Version: 1, Nonce: nonce, Changed: time.Now().UTC(), By: r.By}
	if restore, is := w.Operation.(*Restore); is {
		settings.Values = restore.Config
	}
	cfg, err := n.cfg.WithStored(settings)
	if err != nil {
		return err
	}
	recorded := stored.Quorum{
		Format:  stored.Format,
		Version: 1,
		Nonce:   nonce,
		Mode:    quorum.Mode(cfg.Mode), Primary: r.Member, AwaitReplica: true,
	}
	state := stored.FailoverState{
		Format: stored.Format, ID: 1, Nonce: nonce, Phase: stored.PhaseTaken, Manager: r.Member.Node,
		Electorate: recorded.D(), Winner: r.Member, Reason: "the cluster was created from a backup",
	}
	term := stored.Term{
		ID:       1,
		Primary:  r.Member.Node,
		Timeline: r.Timeline,
		At:       time.Now().UTC().Format(time.RFC3339),
		Cause:    stored.CauseCreated,
		Origin:   nonce,
	}
	txn := dcs.Txn{Then: []dcs.Op{
		{Key: keys.Initialize(), Value: []byte(r.SystemID)},
		{Key: keys.Quorum(), Value: stored.Encode(recorded)},
		{Key: keys.FailoverState(), Value: stored.Encode(state)},
		{Key: keys.History(), Value: stored.Encode(stored.History{term})},
	}}
	for _, op := range txn.Then {
		txn.If = append(txn.If, dcs.Guard{Key: op.Key, Absent: true})
	}
	if len(settings.Values) > 0 {
		txn.Then = append(txn.Then, dcs.Op{Key: keys.Config(), Value: stored.Encode(settings)})
	}
	// The consumers of the lost cluster must not continue from new slots.
	if names := logicalSlots(cfg); len(names) > 0 {
		status := stored.Status{Format: stored.Format, CreatedSlots: names}
		txn.Then = append(txn.Then, dcs.Op{Key: keys.Status(), Value: stored.Encode(status)})
	}
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Request)
	defer cancel()
	if _, err := store.Commit(ctx, txn); err != nil {
		return fmt.Errorf("could not create the records of the cluster: %w", err)
	}
	n.logger.InfoContext(ctx, "created the cluster from the restored data", "system", r.SystemID)
	return nil
}

// logicalSlots returns the names of the configured logical slots.
func logicalSlots(cfg *config.Config) []string {
	var names []string
	for name, definition := range cfg.Postgres.Slots {
		if slot, err := pg.ParseSlot(name, definition); err == nil && slot.Logical() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
