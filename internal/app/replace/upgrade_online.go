package replace

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// Readiness is the response to GET /upgrade.
type Readiness struct {
	// Problem is the reason why the node could not run the new version, or "".
	Problem string `json:"problem,omitempty"`
	// Warning describes a protection that the node would lose with the new version, or is "".
	Warning string `json:"warning,omitempty"`
	// Reuse is how a replica can build the upgraded data from its files, or "" if it needs a clone.
	Reuse string `json:"reuse,omitempty"`
	// Level is readinessLevel in a response about a version. Only 2d7d318b checks it.
	Level int `json:"level,omitempty"`
	// Step is the current step of a POST request.
	Step string `json:"step,omitempty"`
}

// readinessLevel indicates that the node has checked its own configuration files and libraries.
const readinessLevel = 1

// The values of Readiness.Reuse.
const (
	reuseReflink = "reflink"
	reuseLink    = "link" // makes the old data unusable, so the keeper cannot do it
)

// UpgradeOrder is the body of POST /upgrade.
type UpgradeOrder struct {
	To int `json:"to"`
	// Term confirms the upgrade, and must be that of a rehearsal. Without it, the agent only rehearses.
	Term            uint64          `json:"term,omitempty"`
	MaxPause        record.Duration `json:"max_pause,omitempty"`
	AllowDataLoss   bool            `json:"allow_data_loss,omitempty"`
	AllowSingleCopy bool            `json:"allow_single_copy,omitempty"`
	By              string          `json:"by,omitempty"`
	// Checkpoint is sent by the primary's agent, and only asks a replica to write a restartpoint there.
	Checkpoint pg.LSN `json:"checkpoint,omitempty"`
}

// UpgradePlan is the response to a rehearsal.
type UpgradePlan struct {
	From     int             `json:"from"`
	Term     uint64          `json:"term"`
	Pause    record.Duration `json:"pause"`              // the predicted time for which clients wait
	Warnings []string        `json:"warnings,omitempty"` // what the operator should know beforehand
	Steps    []string        `json:"steps,omitempty"`    // what the operator has to do afterward
}

// readiness checks whether this node can follow an upgrade to the given major version, if any.
func (o *Run) readiness(ctx context.Context, version string) (r Readiness, _ error) {
	cfg := o.node.Config()
	if step := o.step.Load(); step != nil {
		r.Step = *step
	}
	to, err := strconv.Atoi(cmp.Or(version, "0"))
	switch {
	case err != nil || to < 0:
		return r, httpcommand.Refuse(http.StatusBadRequest, `invalid request: "to" must be a major version, such as 18`)
	case to == 0 || cfg.Witness.Enabled:
		return r, nil
	}
	node, err := journal.New(cfg, o.Logger, nil)
	if err != nil {
		return r, err
	}
	r.Level = readinessLevel
	switch err := o.checkVersion(ctx, cfg, node, to, &r.Warning); {
	case err != nil:
		r.Problem = configkey.InKeys(err.Error())
	case node.HasReflinks():
		r.Reuse = reuseReflink
	default:
		r.Reuse = reuseLink
	}
	return r, nil
}

// checkVersion verifies that this node has the binaries of a major version, and that they start with
// its configuration and load the libraries of its databases.
func (o *Run) checkVersion(ctx context.Context, cfg *config.Config, node *journal.Node, to int, warning *string) error {
	switch {
	case cfg.Postgres.Commands.Used():
		return errors.New(tiedToVersion)
	case cfg.Postgres.FixedBinDir(): // The node must be able to run either version without an operator.
		return errors.New("postgres.bin_dir names one version; write {major} in place of the version, and restart pghad")
	}
	binDir, err := bindir.Resolve(cfg.Postgres.BinDir, to)
	if err != nil {
		return fmt.Errorf("PostgreSQL %d is not installed: %w", to, err)
	}
	libraries, err := major.PreloadLibraries(ctx, majorConfig(cfg))
	if err != nil {
		return err
	}
	trial := o.host.Controller(cfg, binDir, o.Logger)
	trial.DataDir = filepath.Join(os.TempDir(), "pghad-"+rand.Text()) // Check does not create it.
	trial.Parameters = map[string]string{"shared_preload_libraries": libraries}
	maps.Copy(trial.Parameters, cfg.Postgres.Parameters)
	server := majorConfig(cfg)
	server.NewBin = binDir
	server.NewDir, err = node.NewDir()
	version, errVersion := bindir.Version(binDir)
	if err := cmp.Or(err, errVersion, pgctl.Check(trial)); err != nil {
		return err
	}
	return major.CheckNode(ctx, server, version, cfg.Postgres.Parameters, func(dataDir string) {
		trial.DataDir = dataDir
		*warning = moduleWarning(ctx, trial)
	})
}

// upgrade dispatches the three operations of POST /upgrade.
func (o *Run) upgrade(ctx context.Context, order UpgradeOrder) (any, error) {
	switch {
	case order.Checkpoint != 0:
		return struct{}{}, major.Restartpoint(ctx, majorConfig(o.node.Config()), order.Checkpoint, maxReplayStall)
	case order.To <= 0 || order.MaxPause < 0:
		return nil, httpcommand.Refuse(http.StatusBadRequest, `invalid request: "to" must be a major version, such as 18, and "max_pause" must be positive`)
	case order.Term == 0:
		return o.rehearseUpgrade(ctx, order)
	}
	return struct{}{}, o.startUpgrade(ctx, order)
}

func (o *Run) rehearseUpgrade(ctx context.Context, order UpgradeOrder) (UpgradePlan, error) {
	u, err := o.openUpgrader(ctx, order)
	if err != nil {
		return UpgradePlan{}, err
	}
	defer u.discard(ctx)
	plan, err := u.plan(ctx)
	if err == nil {
		o.rehearsed = UpgradeOrder{To: order.To, Term: plan.Term}
	}
	return plan, err
}

func (o *Run) startUpgrade(ctx context.Context, order UpgradeOrder) error {
	if o.rehearsed.To != order.To || o.rehearsed.Term != order.Term {
		return refused("upgrade", "this agent has not rehearsed the upgrade in that term; run the command again")
	}
	u, err := o.openUpgrader(ctx, order)
	if err != nil {
		return err
	}
	err = o.accept(ctx, &onlineReplacement{
		replacer: u.replacer, work: &u.work, stages: o.upgradeStages(u), cleanUp: u.server.Close,
		maxPause: cmp.Or(time.Duration(order.MaxPause), DefaultMaxPause),
	}, order.Term)
	if err != nil {
		u.discard(ctx)
	}
	return err
}

// openUpgrader locks the node and prepares an upgrade. The caller must start it or call discard.
func (o *Run) openUpgrader(ctx context.Context, order UpgradeOrder) (_ *upgrader, err error) {
	u := &upgrader{request: UpgradeRequest{Check: order.Term == 0, AllowDataLoss: order.AllowDataLoss}, peers: o.node.Peers}
	if u.replacer, err = o.openReplacer(order.By); err != nil {
		return nil, err
	}
	if err := o.prepareUpgrade(ctx, u, order); err != nil {
		u.discard(ctx)
		return nil, err
	}
	return u, nil
}

// maxReplayStall exceeds the default max_standby_streaming_delay, for which a query can block replay.
const maxReplayStall = 45 * time.Second

// checkpointAll writes a checkpoint, and waits until the synchronous replicas have replayed it and
// written their buffers. Clients continue, and the pause then does not depend on earlier writes.
func (o *Run) checkpointAll(ctx context.Context, u *upgrader) error {
	u.Say("writing a checkpoint")
	checkpoint, err := major.Checkpoint(ctx, majorConfig(u.cfg))
	if err != nil {
		return err
	}
	for _, name := range u.replicas() {
		u.Say("waiting for " + name + " to replay the checkpoint")
		info, _ := u.records.Member(name)
		peer := ha.Peer{Name: name, APIURL: info.APIURL}
		err := o.node.Peers.Ask(ctx, peer, http.MethodPost, UpgradePath, UpgradeOrder{Checkpoint: checkpoint}, nil)
		if err != nil {
			return refused("upgrade", fmt.Sprintf("on %s, %v", name, withoutHTTP(err)))
		}
	}
	return nil
}

// prepareUpgrade checks the cluster and all of its nodes, and plans the data replacement.
func (o *Run) prepareUpgrade(ctx context.Context, u *upgrader, order UpgradeOrder) (err error) {
	if u.records, err = stores.ReadRecords(ctx, u.cfg, u.store); err != nil {
		return fmt.Errorf("could not read the records of cluster %s: %w", u.cfg.Cluster, err)
	}
	if why := cmp.Or(notPausable(u.cfg.Node, u.records), notUpgradable(u.cfg, u.records, true)); why != "" {
		return refused("upgrade", why)
	}
	if from, err := major.Version(u.cfg.Postgres.DataDir); err == nil && from >= order.To {
		return refused("upgrade", fmt.Sprintf("the cluster already runs PostgreSQL %d", from))
	}
	if outage := o.host.Outage(ctx, u.cfg, u.store, u.records); outage != nil {
		return refused("upgrade", "the cluster is not healthy: "+outage.Error())
	}
	u.Say("checking the nodes")
	var problems string
	if u.nodes, problems = survey(ctx, o.node.Peers, u.records, order.To); problems != "" {
		return refused("upgrade", problems)
	}
	if _, reused := chooseKeeper(u.replicas(), u.replicas(), u.nodes); !reused && !order.AllowSingleCopy {
		return refused("upgrade", "no synchronous replica can reuse its files, so commits would have a single copy until one has been cloned; "+
			"add --allow-single-copy to accept that (reuse needs two replicas or a file system with reflinks)")
	}
	binDir, err := bindir.Resolve(u.cfg.Postgres.BinDir, order.To)
	if err != nil {
		return err
	}
	if u.versions, err = chooseVersions(u.cfg, binDir); err != nil {
		return err
	}
	if err := u.prepare(ctx); err != nil {
		return err
	}
	u.work.Replacement.SingleCopy = order.AllowSingleCopy
	u.upgrade.NeedsReuse = !order.AllowSingleCopy
	return nil
}

// discard deletes the files of an upgrade that has not started, and unlocks the node.
func (u *upgrader) discard(ctx context.Context) {
	defer u.node.Close()
	if u.server == nil {
		return
	}
	if err := errors.Join(u.server.Close(), u.node.Clean(ctx)); err != nil {
		u.Logger.WarnContext(ctx, "could not delete the temporary files of the upgrade", "error", err)
	}
}

// plan rehearses the upgrade.
func (u *upgrader) plan(ctx context.Context) (plan UpgradePlan, err error) {
	if plan.Warnings, err = u.checkServer(ctx); err != nil {
		return plan, err
	}
	rehearsal, err := u.rehearse(ctx)
	if err != nil {
		return plan, err
	}
	plan.From = u.versions.from
	plan.Term = journal.LastTerm(u.records.History.Value).ID
	plan.Pause = record.Duration(downtimeOf(rehearsal).Round(time.Second / 10))
	plan.Steps = extensionSteps(rehearsal.ExtensionUpdates)
	for _, warning := range warningsOf(rehearsal) { // Their remedies, such as REINDEX, follow the upgrade.
		plan.Warnings = append(plan.Warnings, warning)
		plan.Steps = append(plan.Steps, "Review the warning of "+warning)
	}
	for _, name := range slices.Sorted(maps.Keys(u.nodes)) {
		if warning := u.nodes[name].Warning; warning != "" {
			plan.Warnings = append(plan.Warnings, warning)
		}
	}
	if len(u.replicas()) == 0 {
		plan.Warnings = append(plan.Warnings, "no synchronous replica can retain the old data, so only a backup can undo the upgrade")
	}
	if u.cfg.Postgres.Archive.Command != "" {
		plan.Warnings = append(plan.Warnings, u.backupToolNote())
		plan.Steps = append(plan.Steps, "Take a new full backup. With pgBackRest, run stanza-upgrade on the repository host first; archiving fails until then.")
	}
	return plan, nil
}
