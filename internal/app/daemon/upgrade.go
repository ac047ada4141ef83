package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/succession"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
	"github.com/pghad/pghad/pg/pgctl/major"
)

// UpgradeRequest asks for a new major version of PostgreSQL.
type UpgradeRequest struct {
	Replacing
	BinDir string // programs of the new version; "": those of postgres.bin_dir, or the newest that are installed
	Check  bool   // only look
	Copy   bool   // share no files with the old data
}

// versions are the programs from which and to which a node is upgraded.
type versions struct {
	oldBin, newBin string
	from, to       int // major versions
	new            int // as server_version_num
}

// Upgrade makes data of a new major version out of the primary's, while PostgreSQL runs and pghad does not. The data takes
// effect when pghad is started. After an error the old data is as it was. With Check it changes nothing, and says what is in the way.
func Upgrade(ctx context.Context, cfg *config.Config, r UpgradeRequest) error {
	store, err := OpenStore(ctx, cfg, r.Logger)
	if err != nil {
		return err
	}
	defer store.Close()                                                   //nolint:errcheck // nothing depends on it any more
	cfg = newStart(ctx, cfg, store, slog.New(slog.DiscardHandler)).config // with the cluster's record
	now, err := readRecords(ctx, cfg, store)
	if err != nil {
		return fmt.Errorf("read the records of cluster %s: %w", cfg.Cluster, err)
	}
	if why := notUpgradable(cfg, now, r.Check); why != "" {
		return refused("upgrade", why)
	}
	at, err := addressOf(ctx, cfg)
	if err != nil {
		return err
	}
	v, err := chooseVersions(cfg, r.BinDir)
	if err != nil {
		return err
	}
	node, err := openSuccession(cfg, at, r.Logger)
	if err != nil {
		return err
	}
	defer node.Close()
	if work, begun, err := node.Work(); err != nil || begun {
		return cmp.Or(err, refused("upgrade", "this has begun and not ended: "+work.Replacement.What+"; start pghad, which goes on with it, or run pghad "+commandOf(work)+" --undo"))
	}
	made, err := node.NewDir()
	if err != nil {
		return err
	}
	scratch := controllerConfig(cfg, at, "", r.Logger)
	scratch.BinDir, scratch.DataDir = v.newBin, made
	if err := pgctl.Check(scratch); err != nil {
		return cfg.Problem("postgres", "PostgreSQL "+strconv.Itoa(v.to)+": "+config.InKeys(err.Error()))
	}
	u, err := major.New(ctx, major.Config{
		OldBin: v.oldBin, NewBin: v.newBin, DataDir: cfg.Postgres.DataDir, NewDir: made, SocketDir: cmp.Or(cfg.Postgres.SocketDir, cfg.Postgres.StateDir),
		Port: cfg.Postgres.Port, User: cfg.Postgres.OSUser, Superuser: cfg.Postgres.Superuser, Copy: r.Copy, Jobs: runtime.NumCPU(),
	})
	if err != nil {
		return err
	}
	defer u.Close() //nolint:errcheck // a directory of files that may be lost
	work, err := upgradeWork(cfg, node, now, r, v, made)
	if err != nil {
		return err
	}
	r.Say(fmt.Sprintf("checking: PostgreSQL %d (%s) to %d (%s)", v.from, v.oldBin, v.to, v.newBin))
	if err := u.Check(ctx, v.new); err != nil || r.Check {
		return errors.Join(err, os.RemoveAll(made))
	}
	if err := confirmUpgrade(cfg, now, r, v); err != nil {
		return errors.Join(err, os.RemoveAll(made))
	}
	if err := errors.Join(node.Begin(work), announce(ctx, cfg, store, work.Replacement.What, r.By, r.Logger)); err != nil {
		return err
	}
	if err := upgradeData(ctx, cfg, store, node, u, r, now.Quorum.Value.Config, &work); err != nil {
		// The end of ctx does not keep the old data from its place.
		return errors.Join(fmt.Errorf("%w; the old data is as it was: start pghad, and then run pghad maintenance disable", err), node.Abandon(context.WithoutCancel(ctx), work))
	}
	work.Phase = succession.Placing
	return begin(ctx, cfg, store, node, work, r.Replacing)
}

func refused(what, why string) error { return fmt.Errorf("%s %w: %s", what, admin.ErrRefused, why) }

// notUpgradable says why this node cannot be upgraded now, and what to do, "" if it can. A check needs less.
func notUpgradable(cfg *config.Config, now record.Cluster, check bool) string {
	said, runs := now.Member(cfg.Node)
	primary := now.Quorum.Value.Primary.Node
	switch {
	case now.Quorum.Value.Version == 0:
		return "there is no cluster " + cfg.Cluster
	case now.Follows():
		return "this is a standby cluster: upgrade the cluster that it follows, and then let it copy that again"
	case primary != cfg.Node:
		return "the primary is " + primary + ", and the upgrade begins there"
	case cfg.Postgres.Commands.Used():
		return "PostgreSQL is started by postgres.commands, whose service is for one version"
	case now.Generation.Value.Keeps():
		return "the nodes keep the data from before the last one (" + now.Generation.Value.What + "): delete it with pghad upgrade --finish"
	case check:
		return ""
	case now.Maintenance.Mode.Value != record.MaintenanceOn:
		return "maintenance is off, so another node would take over: run pghad maintenance enable --wait, and then stop pghad on this node"
	case runs && said.Place == placeOf(cfg):
		return "pghad runs on this node: stop it, and PostgreSQL goes on in maintenance"
	}
	return ""
}

// chooseVersions finds the programs, and refuses those that pghad could not go on with.
func chooseVersions(cfg *config.Config, wanted string) (v versions, err error) {
	const key = "postgres.bin_dir"
	pid, err := pgctl.Running(cfg.Postgres.DataDir)
	if err != nil {
		return v, cfg.Problem("postgres.data_dir", err.Error())
	}
	if pid == 0 {
		return v, refused("upgrade", "PostgreSQL does not run on this node: start pghad, and begin anew")
	}
	program, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil {
		return v, fmt.Errorf("find the programs of the server that runs: %w", err)
	}
	v.oldBin = filepath.Dir(program)
	old, err := pgctl.Version(v.oldBin)
	if err != nil {
		return v, err
	}
	if v.newBin = cmp.Or(wanted, cfg.Postgres.BinDir); v.newBin == "" {
		if v.newBin, err = pgctl.FindBinDir(); err != nil {
			return v, err
		}
	}
	if v.new, err = pgctl.Version(v.newBin); err != nil {
		return v, err
	}
	v.from, v.to = old/10000, v.new/10000
	if _, err := os.Stat(filepath.Join(v.newBin, "pg_upgrade")); err != nil {
		return v, refused("upgrade", fmt.Sprintf("%v; install the server package of PostgreSQL %d", err, v.to))
	}
	if v.to <= v.from {
		return v, refused("upgrade", fmt.Sprintf("PostgreSQL %d runs, and %s has version %d: install a newer one, or name its programs with --bin-dir", v.from, v.newBin, v.to))
	}
	after := cfg.Postgres.BinDir
	if after == "" {
		if after, err = pgctl.FindBinDirOf(v.to); err != nil {
			return v, cfg.Problem(key, fmt.Sprintf("is not set, and pghad would not find PostgreSQL %d afterwards; write %s", v.to, v.newBin))
		}
	}
	if found, err := pgctl.Version(after); err != nil || found/10000 != v.to {
		return v, cfg.Problem(key, fmt.Sprintf("%s is not PostgreSQL %d, with which pghad is to go on; write %s there on every node: it counts from the next start of pghad on", after, v.to, v.newBin))
	}
	return v, nil
}

func upgradeWork(cfg *config.Config, node *succession.Node, now record.Cluster, r UpgradeRequest, v versions, made string) (succession.Work, error) {
	work, err := newWork(cfg, node, record.GenerationUpgraded, becomes(v.from, v.to), r.By)
	work.Phase, work.Made, work.Shared = succession.Making, made, !r.Copy
	if work.Replacement.Before != now.Quorum.Value.Primary {
		err = cmp.Or(err, refused("upgrade", fmt.Sprintf("the recorded primary is %s, and the data here is that of %s", now.Quorum.Value.Primary, work.Replacement.Before)))
	}
	return work, err
}

func confirmUpgrade(cfg *config.Config, now record.Cluster, r UpgradeRequest, v versions) error {
	others := 0
	for _, m := range now.Quorum.Value.D() {
		if m.Node != cfg.Node {
			others++
		}
	}
	r.Say(fmt.Sprintf("PostgreSQL %d is stopped, and its data becomes that of %d. Clients cannot write until pghad runs here again.", v.from, v.to))
	switch {
	case r.Copy:
		r.Say("The old data stays usable beside the new: there has to be room for both.")
	case others == 0:
		r.Say("The new data uses the files of the old, and there is no other node: once PostgreSQL has run on it, only a backup leads back. --copy keeps the old data.")
	default:
		r.Say("The new data uses the files of the old. Replicas set their data aside and copy the new; pghad upgrade --undo on one of them leads back, until --finish.")
	}
	return r.Confirm("Upgrade the cluster " + cfg.Cluster + "?")
}

// upgradeData is the time without writes: it stops the server, and upgrades its data.
func upgradeData(ctx context.Context, cfg *config.Config, store dcs.Store, node *succession.Node, u *major.Upgrade, r UpgradeRequest, recorded quorum.Config, work *succession.Work) error {
	began := time.Now()
	if err := node.Stop(ctx); err != nil {
		return err
	}
	end, checkpoint, err := major.End(cfg.Postgres.DataDir)
	if err != nil {
		return fmt.Errorf("look at how PostgreSQL has ended: %w", err)
	}
	level, err := awaitLevel(ctx, cfg, store, recorded, end)
	if err != nil {
		return err
	}
	if len(recorded.Members) > 0 {
		work.Replacement.Keeper, work.Ended = level[0], checkpoint
		r.Say("stopped; everything has arrived at " + strings.Join(level, ", "))
	}
	if err := u.Run(ctx); err != nil {
		return err
	}
	r.Say(fmt.Sprintf("upgraded in %.1f s since the stop", time.Since(began).Seconds()))
	return nil
}

// levelPatience is how long a standby may take to show that it has everything.
const levelPatience = 15 * time.Second

// awaitLevel waits until a recorded member has all that the primary has written: its data is the way back. It goes on for a
// moment, since the others may have it, too.
func awaitLevel(ctx context.Context, cfg *config.Config, store dcs.Store, recorded quorum.Config, end pg.Position) (level []string, err error) {
	if len(recorded.Members) == 0 {
		return nil, nil
	}
	for until := time.Now().Add(levelPatience); time.Now().Before(until); {
		now, err := readRecords(ctx, cfg, store)
		if err == nil {
			level = nil
			for _, m := range recorded.Members {
				if said, ok := now.Member(m.Node); ok && max(said.Received, said.Replayed, pg.LSN(said.XlogLSN)) >= end.LSN {
					level = append(level, m.Node)
				}
			}
		}
		if len(level) > 0 {
			return level, nil
		}
		if err := timectx.Pause(ctx, recordEvery); err != nil {
			return nil, err
		}
	}
	return nil, refused("upgrade", fmt.Sprintf("no replica has everything up to %s, so there would be no way back", end.LSN))
}
