package setup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
)

// Join sets up the node that a bundle describes, or updates it if this host has it already. The
// timeout limits the wait for the node. Starting a stopped node counts as a change.
func (in *Installer) Join(ctx context.Context, bundle Bundle, timeout time.Duration) (changed bool, _ error) {
	if _, err := os.Lstat(in.Place.File); err != nil {
		if err := in.prepareHost(ctx, bundle.Needs); err != nil {
			return false, err
		}
	}
	done, err := Join(bundle, in.Place)
	if err != nil {
		return false, WithExitCode(err)
	}
	changed = done.changed()
	if done.New {
		if err := in.prepareJoinedNode(ctx, bundle); err != nil {
			done.Undo()
			return false, err
		}
		in.sayConfigured(bundle.Node, bundle.Cluster.Name)
	} else {
		in.reportUpdate(bundle, done)
		moves, err := bundle.moves(in.Place)
		if err != nil {
			return changed, WithExitCode(err)
		}
		changed = changed || moves
		if finished, err := in.applyUpdate(ctx, bundle, done, moves, timeout); err != nil || finished {
			return changed, err
		}
	}
	if err := in.StartNode(ctx); err != nil {
		return changed, err
	}
	changed = changed || in.Place.Managed(ctx)
	if bundle.Needs.Converting() { // The first node waits for all others.
		return changed, nil
	}
	return changed, in.awaitCluster(ctx, timeout, bundle.Cluster, bundle.Node)
}

// prepareHost checks the host of a new node. During a conversion, it also creates the node's directories.
func (in *Installer) prepareHost(ctx context.Context, needs Needs) error {
	if size := needs.Space[needs.DataDir]; size > 0 {
		in.Place.DataDir = filepath.Clean(cmp.Or(in.Place.DataDir, needs.DataDir))
		in.Place.BinDir = cmp.Or(in.Place.BinDir, needs.BinDir)
		delete(needs.Space, needs.DataDir)
		needs.DataDir = in.Place.DataDir
		needs.BinDir = in.Place.BinDir
		needs.Space[in.Place.DataDir] = size
	}
	if err := in.Place.CheckNeeds(ctx, needs); err != nil {
		return task.Refused(fmt.Errorf("%w\nnothing was changed", err))
	}
	if needs.Major == 0 {
		return nil
	}
	// This comes first, so that systemd does not restart the server that makeRoom stops.
	if err := in.occupy(ctx, needs.DataDir, needs.Limits); err != nil {
		return err
	}
	renamed, err := in.Place.makeRoom(ctx, needs, in.sayLine)
	if renamed != "" {
		in.Sayf("stopped the unused server in %s, and renamed its directory to %s", needs.DataDir, renamed)
	}
	return err
}

// prepareJoinedNode is like prepareNode, and also keeps other units from starting the node's data.
func (in *Installer) prepareJoinedNode(ctx context.Context, bundle Bundle) error {
	cfg, err := config.Load(config.Options{File: in.Place.File})
	if err != nil {
		return err
	}
	if err := in.prepareNode(ctx, cfg, slices.Contains(bundle.Cluster.Store.Members, bundle.Node)); err != nil {
		return err
	}
	// A witness has no data directory, and during a conversion prepareHost has occupied it.
	if cfg.Witness.Enabled || bundle.Needs.Converting() {
		return nil
	}
	return in.occupy(ctx, cfg.Postgres.DataDir, bundle.Needs.Limits)
}

// reportUpdate describes the effect of a bundle on an existing node.
func (in *Installer) reportUpdate(bundle Bundle, done Joined) {
	for _, line := range []struct {
		names         []string
		format, where string
	}{
		{done.Installed, "installed %s in %s", in.Place.Dir()},
		{done.Removed, "removed %s from %s, because a witness needs only its certificate", in.Place.Dir()},
		{done.Added, "added %s to %s; if that turns on archiving, run pghad restart --pending", in.Place.File},
		{done.Kept, "warning: did not install %s, because the copy in %s is newer; to install it anyway, delete that copy", in.Place.Dir()},
		{done.Different, "warning: the host that created the bundle has other values for %s; edit %s unless that is intended", in.Place.File},
	} {
		if len(line.names) > 0 {
			in.Sayf(line.format, strings.Join(line.names, ", "), line.where)
		}
	}
	if done.Zone != "" {
		in.Sayf("set zone to %s in %s", done.Zone, in.Place.File)
	} else if !done.changed() {
		in.Sayf("node %s of cluster %s is already set up, and the bundle contains nothing newer; nothing was changed", bundle.Node, bundle.Cluster.Name)
	}
}

// applyUpdate puts a bundle into effect on an existing node. It returns false if the node must be
// started.
func (in *Installer) applyUpdate(ctx context.Context, bundle Bundle, done Joined, moves bool, timeout time.Duration) (finished bool, err error) {
	if moves {
		return false, in.moveNode(ctx, bundle)
	}
	// Reload even if nothing was changed, because an earlier join may have been interrupted.
	running, err := in.reloadNode(ctx, timeout)
	return running || len(done.Installed) > 0, err
}

// moveNode applies the addresses in a bundle to an existing node. The agent is stopped first, so
// that running join again after an interruption only has to start it.
func (in *Installer) moveNode(ctx context.Context, bundle Bundle) error {
	if in.Place.Managed(ctx) {
		if err := in.Place.Run(ctx, false, io.Discard, "systemctl", "stop", "pghad.service"); err != nil {
			return fmt.Errorf("systemctl stop pghad: %w", err)
		}
	} else {
		in.Sayf("if pghad is running on this node, stop it; the new addresses take effect when it starts")
	}
	if err := bundle.move(in.Place); err != nil {
		return WithExitCode(err)
	}
	in.Sayf("updated the addresses of node %s in %s", bundle.Node, in.Place.File)
	return nil
}

// reloadNode makes the agent reload its files, and waits until it uses the certificates. It reports
// whether the agent is running.
func (in *Installer) reloadNode(ctx context.Context, timeout time.Duration) (bool, error) {
	running, err := in.Place.Reload(ctx)
	if err != nil {
		return running, err
	}
	if !running {
		in.Sayf("found no running agent; the node will load its files when it starts or is reloaded")
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := in.Place.awaitLoaded(ctx); err != nil {
		return true, fmt.Errorf("the files are installed, but the node has not loaded them: %w; check the agent's log, or restart pghad", err)
	}
	in.Sayf("the node has reloaded its files")
	return true, nil
}
