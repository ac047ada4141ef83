package journal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

// Peek returns the next step that the node must take to apply a data replacement. It neither
// performs the step nor locks the node.
func Peek(cfg *config.Config, now stored.Cluster, logger *slog.Logger) (safeguard.Step, error) {
	n, err := New(cfg, logger, nil)
	if err != nil {
		return safeguard.Step{}, err
	}
	f, err := n.facts(now)
	return safeguard.Next(f), err
}

// Join applies the data replacements that other nodes have made. It retires (renames and retains)
// outdated data, so that the node clones the primary when it starts. It also deletes retired data
// after the operator has run --finish. The agent must not be running. Join returns the first step
// that it could not perform, if any.
func (n *Node) Join(ctx context.Context, now stored.Cluster) (safeguard.Step, error) {
	return n.follow(ctx, now, true)
}

// Update is like Join, but for a running agent. It returns a Retire step instead of performing it.
func (n *Node) Update(ctx context.Context, now stored.Cluster) (safeguard.Step, error) {
	return n.follow(ctx, now, false)
}

func (n *Node) follow(ctx context.Context, now stored.Cluster, stopped bool) (safeguard.Step, error) {
	for {
		f, err := n.facts(now)
		if err != nil {
			return safeguard.Step{}, err
		}
		step := safeguard.Next(f)
		switch {
		case step.Action == safeguard.Retire && stopped:
			if err = n.retire(ctx, f); err == nil {
				err = n.saveUndoPoint(f.Marker, step.Marker, safeguard.LastReplacement(now))
			}
		case step.Action == safeguard.DeleteRetired:
			err = n.deleteRetired(ctx, f)
		case step.Action != "" || step.Marker == f.Marker:
			return step, nil
		}
		if err == nil {
			err = generationFile(n.cfg).Write(step.Marker)
		}
		if err != nil {
			return step, err
		}
	}
}

func (n *Node) retire(ctx context.Context, f safeguard.Facts) error {
	if err := safeguard.Check(safeguard.Retire, f); err != nil {
		return err
	}
	g := safeguard.LastReplacement(f.Records)
	n.logger.WarnContext(ctx, "the data of the cluster was replaced; retiring the local data and cloning the primary",
		"by", g.Node, "cause", string(g.Cause), "what", g.What)
	if err := n.Stop(ctx); err != nil {
		return err
	}
	primary := lastPrimary(f.Records.History.Value, f.Marker.Term)
	if err := n.setAside(Former{Number: f.Marker.Number}, primary, 0); err != nil {
		return err
	}
	if _, err := n.data.Inspect(); err == nil {
		return fmt.Errorf("could not retire %s: retired data of generation %d already exists; move the data directory away",
			n.cfg.Postgres.DataDir, f.Marker.Number)
	}
	return n.saveState(safeguard.Reset(f.State, "", f.Records))
}

// lastPrimary returns the last primary of the data that the cluster had in the given term, or "".
func lastPrimary(history stored.History, term uint64) string {
	replacesData := func(t stored.Term) bool { return t.ID > term && t.Cause == stored.CauseReplaced }
	if i := slices.IndexFunc(history, replacesData); i > 0 {
		return history[i-1].Primary
	}
	return ""
}

func (n *Node) deleteRetired(ctx context.Context, f safeguard.Facts) error {
	if err := safeguard.Check(safeguard.DeleteRetired, f); err != nil {
		return err
	}
	kept, err := n.data.List()
	if err != nil {
		return err
	}
	err = n.data.Delete()
	if !n.cfg.Witness.Enabled {
		// The seed is no longer needed, even if some of the retired data remains.
		errSeed := os.RemoveAll(filepath.Join(n.cfg.Postgres.DataDir, major.SeedDir))
		err = errors.Join(err, errSeed)
	}
	if err != nil {
		return err
	}
	for _, d := range kept {
		n.logger.InfoContext(ctx, "deleted retired data after --finish", "generation", d.Number, "directory", d.Dir)
	}
	return nil
}

// Growth describes retired data from which the node can build its copy of an upgraded primary.
type Growth struct {
	Dir string
	// Link is true if the new data will consist of hard links to the retired data, which cannot be
	// started afterwards. Otherwise, the file system clones the blocks.
	Link bool
}

// Growth returns the retired data that the node can reuse after an upgrade. It returns false if the
// node already has data, or if the retired data is not the data that was upgraded.
//
// If the file system does not support reflinks, reuse needs hard links, which make the retired data
// unusable. In that case Growth returns false if the cluster depends on that data for --undo, and
// otherwise marks the data as unusable.
func (n *Node) Growth(now stored.Cluster) (Growth, bool, error) {
	g := now.Generation.Value
	f, err := n.facts(now)
	if err != nil {
		return Growth{}, false, err
	}
	needsData := !n.cfg.Witness.Enabled && !f.Data.Present
	upgradedWithKeeper := g.Cause == record.GenerationUpgraded && g.Keeper != ""
	if !needsData || !upgradedWithKeeper {
		return Growth{}, false, nil
	}
	kept, err := n.keeper.List()
	if err != nil || len(kept) == 0 {
		return Growth{}, false, err
	}
	last := kept[len(kept)-1]
	switch {
	case last.Shared || last.System != g.Former || last.Number+1 != g.Number:
		return Growth{}, false, nil
	case n.keeper.CanShare(last):
		return Growth{Dir: last.Dir}, true, nil
	case safeguard.Check(safeguard.ReuseRetired, f) != nil:
		return Growth{}, false, nil //nolint:nilerr // the node is cloned instead
	}
	return Growth{Dir: last.Dir, Link: true}, true, n.keeper.MarkShared(last.Number)
}
