package replace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// UpgradeRequest holds the options of a major version upgrade.
type UpgradeRequest struct {
	Replacing
	// BinDir is the directory of the new binaries. The default is postgres.bin_dir, or else the
	// newest installed version.
	BinDir string
	Check  bool // only check, and change nothing
	Copy   bool // copy the data files instead of linking them
	// AllowDataLoss permits the upgrade although logical slots have unread changes.
	AllowDataLoss bool
}

// UpgradeReport is what the operator needs to know after an upgrade or a check.
type UpgradeReport struct {
	// Warnings describe the slots that the upgrade cannot carry over, and include those of pg_upgrade.
	Warnings []string
	// Steps are the tasks that remain after the agent has started.
	Steps []string
	// Downtime is a sentence that predicts the downtime from the rehearsal.
	Downtime string
}

// versions identifies the old and the new binaries.
type versions struct {
	oldBin, newBin string
	from, to       int // major versions
	new            int // as server_version_num
}

// upgrader holds the state of one upgrade.
type upgrader struct {
	*replacer
	request  UpgradeRequest
	records  stored.Cluster
	versions versions
	server   *major.Upgrade
	work     journal.Work
	upgrade  journal.Upgrade // work.Operation points to it

	// The following fields are set only in an online upgrade.
	nodes map[string]Readiness
	peers *api.Client

	// The following fields describe the shutdown.
	stoppedAt time.Time
	end       pg.Position
}

// Upgrade upgrades the primary's data to a new major version. PostgreSQL must be running and the
// agent stopped. The new data takes effect when the agent starts. After an error, the old data is
// unchanged.
func Upgrade(ctx context.Context, cfg *config.Config, request UpgradeRequest) (report UpgradeReport, err error) {
	u := &upgrader{request: request}
	if u.replacer, err = openReplacer(ctx, cfg, request.Replacing); err != nil {
		return report, err
	}
	defer u.close()
	work, begun, err := u.node.Work()
	resumable := begun && work.Replacement.Cause == record.GenerationUpgraded && work.Phase != journal.Making
	switch {
	case err != nil:
		return report, err
	case resumable && !request.Check:
		u.Say("resuming the interrupted upgrade")
		return UpgradeReport{Steps: []string{analyzeStep}}, u.proceed(ctx, work)
	case begun && work.Phase == journal.Making:
		return report, refused("upgrade", "an earlier upgrade was interrupted; start pghad with the old binaries to roll it back, and then retry")
	case begun:
		return report, refused("upgrade", "an operation is unfinished ("+work.Replacement.What+"); start pghad to complete it")
	}
	own, err := u.loadRecords(ctx)
	if own != nil {
		defer own.Close()
	}
	if err != nil {
		return report, fmt.Errorf("could not read the records of cluster %s: %w", cfg.Cluster, err)
	}
	if why := notUpgradable(u.cfg, u.records, request.Check); why != "" {
		return report, refused("upgrade", why)
	}
	if u.versions, err = chooseVersions(u.cfg, request.BinDir); err != nil {
		return report, err
	}
	if err := u.node.Authorize(u.records); err != nil {
		return report, err
	}
	if err := u.prepare(ctx); err != nil {
		return report, err
	}
	defer u.server.Close() //nolint:errcheck // only temporary files
	if report, err = u.check(ctx); request.Check {
		return report, err
	}
	if err == nil {
		err = u.confirm(ctx, report)
	}
	if err != nil {
		u.Say("The upgrade has not started, and PostgreSQL is still running. Retry, or start pghad and run sudo pghad maintenance disable.")
		return report, errors.Join(err, os.RemoveAll(u.upgrade.Made))
	}
	if report.Steps, err = u.run(ctx); err != nil {
		return report, err
	}
	return report, u.proceed(ctx, u.work)
}

// storeTimeout limits the wait for the embedded store to regain its majority.
const storeTimeout = 30 * time.Second

// loadRecords reads the cluster's records. This node's agent is stopped, so the embedded store may
// lack a majority. In that case loadRecords starts the node's etcd member, which the caller must
// close.
func (u *upgrader) loadRecords(ctx context.Context) (own *embedded.Member, err error) {
	u.records, err = stores.ReadRecords(ctx, u.cfg, u.store)
	if err == nil || u.cfg.DCS.Type != config.StoreEmbedded || statedir.AgentRunning(u.cfg) {
		return nil, err
	}
	u.Say("starting this node's member of the embedded store")
	if own, err = embedded.Start(ctx, u.cfg, u.Logger); err != nil {
		return nil, err
	}
	u.records, err = awaitRecords(ctx, u.cfg, u.store)
	return own, err
}

// awaitRecords reads the cluster's records, and retries for storeTimeout.
func awaitRecords(ctx context.Context, cfg *config.Config, store dcs.Store) (stored.Cluster, error) {
	for until := time.Now().Add(storeTimeout); ; {
		now, err := stores.ReadRecords(ctx, cfg, store)
		if err == nil || time.Now().After(until) || timectx.Pause(ctx, recordPollInterval) != nil {
			return now, err
		}
	}
}

const analyzeStep = "Collect planner statistics: vacuumdb --all --analyze-in-stages"

const tiedToVersion = "PostgreSQL is started by postgres.commands, which is tied to one version"

// notUpgradable returns the reason why this node cannot be upgraded now, or an empty string.
func notUpgradable(cfg *config.Config, now stored.Cluster, check bool) string {
	self, running := now.Member(cfg.Node)
	primary := now.Quorum.Value.Primary.Node
	switch {
	case now.Quorum.Value.Version == 0:
		return "cluster " + cfg.Cluster + " does not exist"
	case now.Follows():
		return "this is a standby cluster; upgrade its source cluster, and then re-clone this one"
	case primary != cfg.Node:
		return "the primary is " + primary + "; use --to, or run the upgrade there"
	case cfg.Postgres.Commands.Used():
		return tiedToVersion
	case now.Generation.Value.Keeps():
		return "the nodes still retain the data from before the last upgrade or restore (" + now.Generation.Value.What + "); delete it with sudo pghad " + clusterstate.FinishCommand(now.Generation.Value) + " --finish"
	case check:
		return ""
	case now.Maintenance.Mode.Value != record.MaintenanceOn:
		return "maintenance mode is off, so the cluster would fail over; use --to to upgrade a running cluster, or run sudo pghad maintenance enable --wait, and then stop pghad on this node"
	case running && self.Place == statedir.Place(cfg):
		return "pghad is running on this node; stop it (PostgreSQL keeps running in maintenance mode)"
	}
	return ""
}

// chooseVersions finds the old and the new binaries, and checks that the agent will find the new ones.
func chooseVersions(cfg *config.Config, wanted string) (v versions, err error) {
	const key = "postgres.bin_dir"
	pid, err := process.Running(cfg.Postgres.DataDir)
	if err != nil {
		return v, cfg.Problem("postgres.data_dir", err.Error())
	}
	if pid == 0 {
		return v, refused("upgrade", "PostgreSQL is not running on this node; start pghad, and then retry")
	}
	binary, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", pid))
	if err != nil {
		return v, fmt.Errorf("could not find the binaries of the running server: %w", err)
	}
	v.oldBin = filepath.Dir(binary)
	old, err := bindir.Version(v.oldBin)
	if err != nil {
		return v, err
	}
	if v.newBin, err = bindir.Resolve(cmp.Or(wanted, cfg.Postgres.BinDir), 0); err != nil {
		return v, err
	}
	if v.new, err = bindir.Version(v.newBin); err != nil {
		return v, err
	}
	v.from = old / 10000
	v.to = v.new / 10000
	if _, err := os.Stat(filepath.Join(v.newBin, "pg_upgrade")); err != nil {
		return v, refused("upgrade", fmt.Sprintf("%v; install the server package of PostgreSQL %d", err, v.to))
	}
	if v.to <= v.from {
		return v, refused("upgrade", fmt.Sprintf("PostgreSQL %d is running, and %s has version %d; install a newer version, or specify its binaries with --bin-dir", v.from, v.newBin, v.to))
	}
	after, err := bindir.Resolve(cfg.Postgres.BinDir, v.to)
	if err != nil {
		return v, cfg.Problem(key, fmt.Sprintf("pghad would not find PostgreSQL %d after the upgrade; set it to %s", v.to, v.newBin))
	}
	if found, err := bindir.Version(after); err != nil || found/10000 != v.to {
		return v, cfg.Problem(key, fmt.Sprintf("%s is not PostgreSQL %d; set it to %s on every node (the change takes effect when pghad restarts)", after, v.to, v.newBin))
	}
	return v, nil
}

// prepare plans the data replacement and inspects the running server.
func (u *upgrader) prepare(ctx context.Context) error {
	cfg := u.cfg
	v := u.versions
	made, err := u.node.NewDir()
	if err != nil {
		return err
	}
	upgraded := u.host.Controller(cfg, "", u.Logger)
	upgraded.BinDir = v.newBin
	upgraded.DataDir = made
	if err := pgctl.Check(upgraded); err != nil {
		return cfg.Problem("postgres", "PostgreSQL "+strconv.Itoa(v.to)+": "+configkey.InKeys(err.Error()))
	}
	if err := u.describeWork(made); err != nil {
		return err
	}
	if primary := u.records.Quorum.Value.Primary; u.work.Replacement.Before != primary {
		return refused("upgrade", fmt.Sprintf("the recorded primary is %s, but the data here belongs to %s", primary, u.work.Replacement.Before))
	}
	server := majorConfig(cfg)
	server.OldBin = v.oldBin
	server.NewBin = v.newBin
	server.NewDir = made
	server.Copy = u.request.Copy
	server.Timeline = clusterstate.UsedTimeline(u.records) + 1
	server.Progress = func(line string) { u.Say("  " + line) }
	u.server, err = major.New(ctx, server)
	return err
}

// describeWork fills in the journal of an upgrade that builds its data in the given directory.
func (u *upgrader) describeWork(made string) (err error) {
	what := describeUpgrade(u.versions.from, u.versions.to)
	if u.work, err = newWork(u.cfg, u.node, record.GenerationUpgraded, what, u.By); err != nil {
		return err
	}
	u.upgrade = journal.Upgrade{Made: made, Shared: !u.request.Copy}
	u.work.Operation = &u.upgrade
	u.work.Phase = journal.Making
	u.work.Replacement.Major = u.versions.to
	u.work.Replacement.SingleCopy = u.AllowSingleCopy
	return nil
}

// majorConfig describes the node's server for package major.
func majorConfig(cfg *config.Config) major.Config {
	p := cfg.Postgres
	return major.Config{
		DataDir: p.DataDir, SocketDir: cmp.Or(p.SocketDir, p.StateDir), Port: p.Port, User: p.OSUser, Superuser: p.Superuser,
		Jobs: runtime.NumCPU(), LogDir: filepath.Join(p.StateDir, "pg_upgrade"), Parameters: p.Parameters,
	}
}

// checkUnread returns an error if logical slots have unread changes that the upgrade would lose,
// unless the operator has allowed data loss.
func (u *upgrader) checkUnread(slots []string) error {
	if len(slots) == 0 || u.request.AllowDataLoss {
		return nil
	}
	return refused("upgrade", "these logical replication slots have unread changes, which would be lost: "+strings.Join(slots, ", ")+
		"; let their consumers catch up, drop the slots, or use --allow-data-loss")
}

// run stops the server and upgrades its data. It returns the operator's remaining steps.
func (u *upgrader) run(ctx context.Context) ([]string, error) {
	now, err := stores.ReadRecords(ctx, u.cfg, u.store)
	if err == nil {
		// The cluster may have changed during the rehearsal and the prompt.
		if why := notUpgradable(u.cfg, now, false); why != "" {
			err = refused("upgrade", why)
		} else {
			err = u.node.Start(now, u.work)
			u.records = now
		}
	}
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(u.upgrade.Made))
	}
	if err = u.stopServer(ctx); err == nil {
		err = perform(ctx, u.stoppedSteps()...)
	}
	if err != nil {
		u.Say("putting the old data back")
		// The old data must be put back even if ctx is canceled.
		return nil, errors.Join(fmt.Errorf("%w; the old data is unchanged: start pghad with the binaries of PostgreSQL %d, and then run sudo pghad maintenance disable", err, u.versions.from),
			u.node.Abandon(context.WithoutCancel(ctx), u.work))
	}
	const keepsStatistics = 18
	steps := []string{analyzeStep}
	if u.versions.to >= keepsStatistics {
		steps[0] += " --missing-stats-only, and then vacuumdb --all --analyze-only"
	}
	updates, err := u.server.ExtensionUpdates()
	if err != nil {
		steps = append(steps, "Check for outdated extensions; the report of pg_upgrade could not be read: "+err.Error())
	}
	return append(steps, extensionSteps(updates)...), nil
}

func extensionSteps(updates string) []string {
	if updates == "" {
		return nil
	}
	return []string{"Update the outdated extensions with psql:\n" + strings.TrimSpace(updates)}
}

// stopServer stops a server that has no agent.
func (u *upgrader) stopServer(ctx context.Context) error {
	if err := announce(ctx, u.cfg, u.store, u.work.Replacement.What, u.By, u.Logger); err != nil {
		return err
	}
	if err := markStoppedForUpgrade(u.cfg); err != nil {
		return err
	}
	u.Say("stopping PostgreSQL; from now on, the upgrade continues if the terminal is lost")
	if _, err := major.Checkpoint(ctx, majorConfig(u.cfg)); err != nil {
		return err
	}
	err := u.stopWrites(ctx)
	// The shutdown may have begun despite an error, and must be finished.
	return errors.Join(err, u.node.Stop(ctx))
}

func (u *upgrader) stopWrites(ctx context.Context) error {
	return u.server.StopWrites(ctx, u.request.AllowDataLoss)
}

// checkShutdown verifies that the server has stopped cleanly, and that no consumer misses a change.
func (u *upgrader) checkShutdown(context.Context) error {
	u.stoppedAt = time.Now()
	unread, err := u.server.Unread()
	if err != nil && !u.request.AllowDataLoss {
		return err
	}
	if err := u.checkUnread(unread); err != nil {
		return err
	}
	if u.end, u.upgrade.Ended, err = major.End(u.cfg.Postgres.DataDir); err != nil {
		return fmt.Errorf("could not verify the shutdown of PostgreSQL: %w", err)
	}
	return nil
}

func (u *upgrader) runUpgrade(ctx context.Context) error {
	u.Say("running pg_upgrade")
	if err := u.server.Run(ctx); err != nil {
		return err
	}
	for _, warning := range u.server.Warnings() { // The schema may have changed since the rehearsal.
		u.Say("warning: " + warning)
	}
	u.Say(fmt.Sprintf("pg_upgrade took %.1f s", time.Since(u.stoppedAt).Seconds()))
	return nil
}

// verifyFiles decides whether the replicas may reuse their files. If they may not, the upgrade continues
// only if clients do not wait for a replica.
func (u *upgrader) verifyFiles(context.Context) error {
	err := u.server.CheckUnchanged()
	switch {
	case err == nil:
		u.upgrade.Unchanged = true
	case u.upgrade.NeedsReuse:
		u.upgrade.Damaged = errors.Is(err, major.ErrOldDataDamaged)
		return fmt.Errorf("%w; stop the extension or program that writes to it, or add --allow-single-copy", err)
	default:
		u.Say("warning: " + err.Error() + "; they will be re-cloned")
	}
	return nil
}
