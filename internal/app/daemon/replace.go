package daemon

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/succession"
)

// Replacing is what commands that replace the data of a cluster have in common.
type Replacing struct {
	By      string            // for the records
	Say     func(line string) // progress, for people
	Confirm func(question string) error
	Logger  *slog.Logger
}

// newWork is a replacement of this node's data, as far as that is known before it.
func newWork(cfg *config.Config, node *succession.Node, cause record.GenerationCause, what, by string) (work succession.Work, err error) {
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return work, err
	}
	state, err := disk.Load()
	if err != nil {
		return work, err
	}
	if work.Number, err = node.Number(); err != nil {
		return work, err
	}
	work.Phase = succession.Placing
	work.Replacement = admin.Replacement{
		Nonce: rand.Text(), Cause: cause, Member: quorum.Member{Node: cfg.Node, Incarnation: strings.ToLower(rand.Text()[:8])}, Before: state.Member(cfg.Node),
		Promised: state.Pledge, What: what, By: by,
	}
	return work, nil
}

// UndoReplacement brings back the data from before an upgrade or a restore, on this node. Where that has not taken effect
// yet, nothing is lost. Else the data takes effect when pghad is started, and what was written since is set aside.
func UndoReplacement(ctx context.Context, cfg *config.Config, upgrade bool, r Replacing) error {
	at, err := addressOf(ctx, cfg)
	if err != nil {
		return err
	}
	node, err := openSuccession(cfg, at, r.Logger)
	if err != nil {
		return err
	}
	defer node.Close()
	work, begun, err := node.Work()
	if err != nil {
		return err
	}
	if begun {
		r.Say("it has not taken effect yet: " + work.Replacement.What)
		if err := r.Confirm("Bring back the data from before?"); err != nil {
			return err
		}
		return node.Abandon(ctx, work)
	}
	back, err := node.UndoTarget(upgrade)
	if err != nil {
		return err
	}
	store, err := OpenStore(ctx, cfg, r.Logger)
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // nothing depends on it any more
	if err := mustBeAlone(ctx, cfg, store); err != nil {
		return err
	}
	r.Say(fmt.Sprintf("The cluster goes back to PostgreSQL %d as it was: %s. What was written since is set aside on each node, and is no more part of the cluster.", back.Major, back.Dir))
	if err := r.Confirm("Go back?"); err != nil {
		return err
	}
	if work, err = newWork(cfg, node, record.GenerationUndone, fmt.Sprintf("back to the data from before, of PostgreSQL %d", back.Major), r.By); err != nil {
		return err
	}
	work.Back = back.Number
	return begin(ctx, cfg, store, node, work, r)
}

// begin notes a replacement and carries it out on this node. After an error the old data is in its place again.
func begin(ctx context.Context, cfg *config.Config, store dcs.Store, node *succession.Node, work succession.Work, r Replacing) error {
	now, err := readRecords(ctx, cfg, store)
	if err != nil {
		return fmt.Errorf("could not read the records of cluster %s: %w", cfg.Cluster, err)
	}
	if err := node.Authorize(now); err != nil {
		return err
	}
	if err := node.Stop(ctx); err != nil {
		return err
	}
	if err := node.Start(now, work); err != nil {
		return err
	}
	if err := announce(ctx, cfg, store, work.Replacement.What, r.By, r.Logger); err != nil {
		return err
	}
	if _, err := node.Proceed(ctx, work); err != nil {
		return errors.Join(fmt.Errorf("%w; the data is what it was before", err), node.Abandon(context.WithoutCancel(ctx), work))
	}
	return nil
}

// mustBeAlone refuses to replace the data while another node, or the agent of this one, works.
func mustBeAlone(ctx context.Context, cfg *config.Config, store dcs.Store) error {
	now, err := readRecords(ctx, cfg, store)
	if err != nil {
		return fmt.Errorf("read the records of cluster %s: %w", cfg.Cluster, err)
	}
	var there []string
	for _, h := range now.Members {
		there = append(there, h.Name)
	}
	switch {
	case now.Quorum.Value.Version == 0:
		return refused("replacing the data", "there is no cluster "+cfg.Cluster)
	case now.Maintenance.On():
		return refused("replacing the data", "maintenance is on: run pghad maintenance disable, and stop pghad on every node")
	case len(there) > 0 || now.Leader.Held():
		return refused("replacing the data", "stop pghad on every node first, the primary last; it runs on "+cmp.Or(strings.Join(there, ", "), now.Leader.Holder))
	}
	return nil
}
