package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// Command is one run of pghad init --existing.
type Command struct {
	*setup.Installer
	Request Request
	Options setup.Options
	Check   bool // only show the plan
	// CheckCanConfirm returns an error if the operator could not answer a prompt.
	CheckCanConfirm func() error

	journal *Conversion
	others  []setup.Node
	hasLeft bool // the host has the files of a cluster that pghad leave has ended
}

// Run converts the running server, or continues an earlier conversion.
func (c *Command) Run(ctx context.Context) (err error) {
	cluster := c.Request.Cluster
	c.others = slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n setup.Node) bool { return n == c.Request.Self })
	if err := handover.CheckHost(ctx, c.Place); err != nil {
		return err
	}
	if c.journal, err = Load(c.Place); err != nil {
		return err
	}
	j := c.journal
	if j.Phase == handover.Left {
		c.hasLeft = true
		j.clear()
	}
	arguments := handover.Digest(cluster)
	hasOtherArguments := j.Phase != "" && j.Phase != handover.Configuring && j.Arguments != arguments
	switch {
	case j.Departing():
		return handover.Refusal(errors.New("pghad leave has not finished on this host; repeat it"))
	case hasOtherArguments && j.Phase == handover.Waiting:
		return handover.Refusal(errors.New("this host was set up with other arguments; repeat those, or run pghad reset on all hosts, which leaves this server alone"))
	case hasOtherArguments: // pghad reset would take the server out of service.
		return handover.Refusal(errors.New("this server has been handed over to pghad with other arguments; " +
			"change its access rules and settings with pghad edit-config, add nodes with pghad bundle, or undo the conversion with pghad leave"))
	case j.Converting() && !c.Check:
		err = c.handOver(ctx)
	case j.Phase == "" || j.Phase == handover.Configuring || j.Phase == handover.Waiting:
		j.Arguments = arguments
		err = c.convert(ctx)
	}
	if err != nil || c.Check || j.Phase == handover.Waiting {
		return err
	}
	if err := c.await(ctx, c.missingReplicas); err != nil {
		return fmt.Errorf("%w; PostgreSQL runs under pghad; see pghad why, and repeat this command", err)
	}
	if err := c.AwaitNodes(ctx, cluster.Nodes); err != nil {
		return err
	}
	return c.Print(fmt.Sprintf("All nodes of cluster %s are running. Clients that know only this host do not follow a failover; see /usr/share/doc/pghad/docs/applications.md.\n"+
		"Back up %s/authority to a safe place. It is needed to add nodes and renew certificates.\n", cluster.Name, c.Place.Dir()))
}

// convert performs the steps up to the handover.
func (c *Command) convert(ctx context.Context) error {
	if err := c.CheckCanConfirm(); err != nil {
		return err
	}
	plan, err := c.inspect(ctx)
	if err != nil {
		return handover.Refusal(err)
	}
	report := plan.String()
	if !c.SSH {
		report += "Without --ssh, the other hosts and the connections to them are checked only when they join.\n"
	}
	if err := c.Print(clusterstate.Printable(report)); err != nil || c.Check {
		return err
	}
	if err := c.Confirm(ctx, "Convert this server?"); err != nil {
		return err
	}
	if err := c.adaptHost(ctx, plan); err != nil {
		return err
	}
	if c.journal.Phase != handover.Waiting {
		if err := c.configure(ctx, plan); err != nil {
			errDiscard := c.journal.discard()
			errExtras := c.Place.RemoveAgentExtras()
			return errors.Join(err, errDiscard, errExtras)
		}
	}
	if ready, err := c.formStore(ctx); err != nil {
		return fmt.Errorf("%w; PostgreSQL still runs under %s; repeat this command to continue", err, c.journal.Service.Unit)
	} else if !ready {
		return nil
	}
	// An earlier release may have configured the node.
	if _, err := setup.WritePermit(c.journal.StateDir); err != nil {
		return setup.WithExitCode(err)
	}
	c.journal.Failure = ""
	c.journal.Progress = nil
	if err := c.journal.Save(handover.Waiting); err != nil {
		return err
	}
	return c.handOver(ctx)
}

// inspect checks the server and the hosts that have not joined yet.
func (c *Command) inspect(ctx context.Context) (*Plan, error) {
	j := c.journal
	if j.Phase == "" {
		if _, err := os.Lstat(c.Place.File); err == nil {
			return nil, fmt.Errorf("%s already exists, so this host is a node of a cluster", c.Place.File)
		}
	}
	plan, err := j.inspect(ctx, c.Request)
	if err != nil {
		return nil, err
	}
	settings := handover.Digest(j.DataDir, plan.Existing, plan.Cluster.Inherited)
	if j.Phase == handover.Waiting && j.Settings != settings {
		return nil, errors.New("the server's addresses, access rules or settings have changed since the nodes were configured; " +
			"run pghad reset on all hosts, which leaves this server alone, and repeat this command")
	}
	j.Settings = settings
	if j.Phase == handover.Waiting { // pghad join repeats the checks.
		return plan, nil
	}
	return plan, errors.Join(c.checkOwnHost(ctx, plan), c.checkOtherHosts(ctx, plan))
}

// checkOwnHost verifies that the server could start under pghad.
func (c *Command) checkOwnHost(ctx context.Context, plan *Plan) error {
	if c.journal.Phase == handover.Configuring { // The files of the interrupted run are in the way.
		return nil
	}
	place := c.Place
	var errTraces error
	if !c.hasLeft {
		errTraces = place.CheckNoNode(c.journal.DataDir)
	}
	return errors.Join(
		errTraces,
		place.CheckConvertible(ctx, plan.Needs(c.Request.Self)),
		setup.CheckBundlePaths(c.BundleDir, c.others),
	)
}

// checkOtherHosts runs pghad check-host on each of them, if SSH may be used.
func (c *Command) checkOtherHosts(ctx context.Context, plan *Plan) error {
	if !c.SSH {
		return nil
	}
	var errs []error
	for _, node := range c.others {
		c.Sayf("checking %s", node.Name)
		needs := plan.NeedsToCheck(node)
		err := setup.WhileCalling(ctx, plan.Needs(c.Request.Self), needs, func() error {
			return c.RunAsCaller(ctx, "ssh -qt "+node.Address+" sudo pghad check-host "+needs.Argument(), c.Err)
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("the host of %s is not ready (%w); see its messages above", node.Name, err))
		}
	}
	return errors.Join(errs...)
}

// adaptHost gives the agent's unit the limits of the old one, and has the log rotated.
func (c *Command) adaptHost(ctx context.Context, plan *Plan) error {
	place := c.Place
	if err := place.SetLimits(ctx, plan.Needs(c.Request.Self).Limits); err != nil {
		return err
	}
	if plan.Log != "" { // The file keeps the rotation that it has.
		return nil
	}
	return place.RotateLog(setup.DefaultLog(c.journal.DataDir))
}

// configure writes this node's files and the bundles.
func (c *Command) configure(ctx context.Context, plan *Plan) error {
	j := c.journal
	options := c.Options
	options.Existing = new(plan.Existing)
	if plan.Log != "" { // This is no part of the journal's digest, which bd004cca may have computed.
		options.Existing.Settings = append(slices.Clone(plan.Existing.Settings), config.Setting{Key: "postgres.log", Value: plan.Log})
	}
	options.Place.DataDir = j.DataDir
	options.Place.BinDir = j.BinDir
	place := options.Place
	if c.hasLeft {
		suffix, err := place.SetAsideFormerNode(j.DataDir)
		if err != nil {
			return setup.WithExitCode(err)
		}
		c.Sayf("added the suffix %s to the certificates and the state of the former node", suffix)
	}
	if j.Phase == handover.Configuring { // An interrupted run may have left some files.
		for _, node := range c.others {
			_ = osuser.AsRoot(func() error { return os.Remove(setup.BundlePath(c.BundleDir, node.Name)) }) // writeBundles reports a remaining file.
		}
		if err := place.Discard(); err != nil {
			return err
		}
	}
	if err := j.Save(handover.Configuring); err != nil {
		return setup.WithExitCode(err)
	}
	if err := place.MakeDirs(j.StateDir, j.DataDir+".etcd"); err != nil {
		return setup.WithExitCode(err)
	}
	if err := j.Hold(); err != nil {
		return setup.WithExitCode(err)
	}
	if _, _, err := setup.New(plan.Cluster, options); err != nil {
		return setup.WithExitCode(err)
	}
	if _, err := setup.WritePermit(j.StateDir); err != nil {
		return setup.WithExitCode(err)
	}
	if err := c.CheckNode(ctx, plan.Cluster.Store.Type == config.StoreEmbedded); err != nil {
		return err
	}
	if _, err := c.WriteInitialBundles(ctx, c.others, plan.NeedsToJoin); err != nil {
		return err
	}
	c.WarnAboutZones(plan.Cluster, plan.Cluster.Layout())
	return j.Save(handover.Waiting)
}

// formStore starts the agents. It returns false if the operator has yet to install bundles.
func (c *Command) formStore(ctx context.Context) (ready bool, err error) {
	if err := c.StartNode(ctx); err != nil {
		return false, err
	}
	joins := c.RemainingJoins(c.Request.Cluster, c.Request.Self)
	missing := func(now stored.Cluster) (pending []string) {
		for _, node := range c.others {
			if _, present := now.Member(node.Name); !present {
				pending = append(pending, "pghad is not running on "+node.Name)
			}
		}
		return pending
	}
	if c.SSH {
		if err := c.InstallBundles(ctx, joins, nil); err != nil {
			return false, err
		}
	} else if now, _ := c.Records(ctx); len(joins) > 0 && len(missing(now)) > 0 { // The store may not exist yet.
		return false, c.Print("PostgreSQL has not been touched yet. Join the other nodes, and then repeat this command:\n" + joins.String())
	}
	return true, c.await(ctx, missing)
}

func (c *Command) handOver(ctx context.Context) error {
	j := c.journal
	c.Sayf("restarting PostgreSQL under pghad")
	if err := j.Detach(ctx, c.UI); err != nil {
		return task.Unknown(err)
	}
	if j.Phase == handover.Waiting {
		return fmt.Errorf("could not hand over the server: %s; it is back under %s; repeat this command to try again", j.Failure, j.Service.Unit)
	}
	c.Sayf("PostgreSQL runs under pghad; clients can write while the replicas are cloned")
	return nil
}

// missingReplicas describes the nodes that do not stream yet, until commits wait for a replica.
func (c *Command) missingReplicas(now stored.Cluster) (pending []string) {
	for _, node := range c.others {
		switch info, _ := now.Member(node.Name); {
		case info.Progress != nil:
			pending = append(pending, node.Name+": "+clusterstate.ProgressText(*info.Progress))
		case info.State != "streaming" && now.Leader.Holder != node.Name:
			pending = append(pending, node.Name+" is not streaming yet: "+cmp.Or(info.Why, "it has reported no reason"))
		}
	}
	recorded := now.Quorum.Value
	wantsSyncReplica := len(c.others) > 0 && recorded.Mode != quorum.ModeAsync
	if len(pending) == 0 && wantsSyncReplica && recorded.K == 0 {
		return []string{"the replicas are catching up"}
	}
	return pending
}

// await reports what is pending until nothing is. It fails if no new status appears for a while.
func (c *Command) await(ctx context.Context, pending func(stored.Cluster) []string) error {
	reported := map[string]bool{}
	changed := time.Now()
	for {
		now, err := c.Records(ctx)
		status := strings.Join(pending(now), "; ")
		if err != nil {
			status = err.Error()
		}
		switch {
		case now.Departed != "":
			return errors.New("the store still has the records of an ended cluster with this name; " +
				"stop pghad on all hosts, run pghad forget, and repeat this command")
		case status == "":
			return nil
		case !reported[status]:
			reported[status] = true
			changed = time.Now()
			c.Sayf("waiting: %s", status)
		case time.Since(changed) > setup.StartTimeout:
			return fmt.Errorf("no progress for %s: %s", setup.StartTimeout, status)
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return task.StopReason(ctx)
		}
	}
}
