package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/convert"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// existingFlags holds the flags of init that concern an existing server.
type existingFlags struct {
	existing, check, yes, replaceCertificate bool
	serverCA                                 string
}

func (f *existingFlags) addExisting(cmd *cobra.Command) {
	set := cmd.Flags()
	set.BoolVar(&f.existing, "existing", false, "create the cluster from the PostgreSQL server that is running on this host")
	set.BoolVar(&f.check, "check", false, "with --existing, only check the hosts and show what would change")
	set.BoolVarP(&f.yes, "yes", "y", false, "with --existing, do not prompt for confirmation")
	set.StringVar(&f.serverCA, "server-ca", "", "with --existing, the `FILE` with the CA of the server's certificate, if init does not find it")
	set.BoolVar(&f.replaceCertificate, "replace-certificate", false, "with --existing, replace the server's certificate with one from pghad")
	cmd.MarkFlagsMutuallyExclusive("existing", "database")
	cmd.MarkFlagsMutuallyExclusive("existing", "locale")
	cmd.MarkFlagsMutuallyExclusive("server-ca", "replace-certificate")
}

// conversion is one run of init --existing.
type conversion struct {
	*app
	flags   initFlags
	options setup.Options
	request convert.Request
	journal *convert.Conversion
	others  []setup.Node
	hasLeft bool // the host has the files of a cluster that pghad leave has ended
}

func refusal(err error) error {
	return &outcomeError{code: ExitRefused, err: fmt.Errorf("%w\nnothing was changed", err)}
}

// checkCanHandOver returns an error unless a handover can run on this host.
func checkCanHandOver(ctx context.Context, place setup.Place) error {
	if !osuser.Privileged() || !place.Managed(ctx) {
		return &usageError{errors.New("this command requires sudo, pghad's systemd unit and the configuration file " + setup.DefaultFile)}
	}
	return nil
}

// initExisting converts the running server, or continues an earlier conversion.
func (a *app) initExisting(ctx context.Context, cluster setup.Cluster, self setup.Node, options setup.Options, flags initFlags) (err error) {
	c := &conversion{
		app:     a,
		flags:   flags,
		options: options,
		request: convert.Request{Cluster: cluster, Self: self, ReplaceCertificate: flags.replaceCertificate},
	}
	c.others = slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n setup.Node) bool { return n == self })
	if flags.serverCA != "" {
		c.request.ServerCA, err = setup.ReadStoreFile("server-ca.crt", flags.serverCA)
	}
	if err := errors.Join(err, cluster.Check(self)); err != nil {
		return setupError(err)
	}
	if err := checkCanHandOver(ctx, options.Place); err != nil {
		return err
	}
	if c.journal, err = convert.Load(options.Place); err != nil {
		return err
	}
	j := c.journal
	if j.Phase == handover.Left {
		c.hasLeft = true
		j.Clear()
	}
	arguments := handover.Digest(cluster)
	hasOtherArguments := j.Phase != "" && j.Phase != handover.Configuring && j.Arguments != arguments
	switch {
	case j.Departing():
		return refusal(errors.New("pghad leave has not finished on this host; repeat it"))
	case hasOtherArguments && j.Phase == handover.Waiting:
		return refusal(errors.New("this host was set up with other arguments; repeat those, or run pghad reset on all hosts, which leaves this server alone"))
	case hasOtherArguments: // pghad reset would take the server out of service.
		return refusal(errors.New("this server has been handed over to pghad with other arguments; " +
			"change its access rules and settings with pghad edit-config, add nodes with pghad bundle, or undo the conversion with pghad leave"))
	case j.Converting() && !flags.check:
		err = c.handOver(ctx)
	case j.Phase == "" || j.Phase == handover.Configuring || j.Phase == handover.Waiting:
		j.Arguments = arguments
		err = c.run(ctx)
	}
	if err != nil || flags.check || j.Phase == handover.Waiting {
		return err
	}
	if err := c.await(ctx, c.missingReplicas); err != nil {
		return fmt.Errorf("%w; PostgreSQL runs under pghad; see pghad why, and repeat this command", err)
	}
	if err := a.awaitNodes(ctx, options.Place, cluster.Nodes); err != nil {
		return err
	}
	return a.print(fmt.Sprintf("All nodes of cluster %s are running. Clients that know only this host do not follow a failover; see /usr/share/doc/pghad/docs/applications.md.\n"+
		"Back up %s/authority to a safe place. It is needed to add nodes and renew certificates.\n", cluster.Name, options.Place.Dir()))
}

// run performs the steps up to the handover.
func (c *conversion) run(ctx context.Context) error {
	if err := c.checkCanConfirm(c.flags.yes || c.flags.check); err != nil {
		return err
	}
	plan, err := c.inspect(ctx)
	if err != nil {
		return refusal(err)
	}
	report := plan.String()
	if !c.flags.ssh {
		report += "Without --ssh, the other hosts and the connections to them are checked only when they join.\n"
	}
	if err := c.print(clusterstate.Printable(report)); err != nil || c.flags.check {
		return err
	}
	if !c.flags.yes {
		if err := c.confirm(ctx, "Convert this server?"); err != nil {
			return err
		}
	}
	if err := c.adaptHost(ctx, plan); err != nil {
		return err
	}
	if c.journal.Phase != handover.Waiting {
		if err := c.configure(ctx, plan); err != nil {
			errDiscard := c.journal.Discard()
			errExtras := c.options.Place.RemoveAgentExtras()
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
		return setupError(err)
	}
	c.journal.Failure = ""
	c.journal.Progress = nil
	if err := c.journal.Save(handover.Waiting); err != nil {
		return err
	}
	return c.handOver(ctx)
}

// inspect checks the server and the hosts that have not joined yet.
func (c *conversion) inspect(ctx context.Context) (*convert.Plan, error) {
	j := c.journal
	if j.Phase == "" {
		if _, err := os.Lstat(c.options.Place.File); err == nil {
			return nil, fmt.Errorf("%s already exists, so this host is a node of a cluster", c.options.Place.File)
		}
	}
	plan, err := j.Inspect(ctx, c.request)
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
func (c *conversion) checkOwnHost(ctx context.Context, plan *convert.Plan) error {
	if c.journal.Phase == handover.Configuring { // The files of the interrupted run are in the way.
		return nil
	}
	place := c.options.Place
	var errTraces error
	if !c.hasLeft {
		errTraces = place.CheckNoNode(c.journal.DataDir)
	}
	return errors.Join(
		errTraces,
		place.CheckConvertible(ctx, plan.Needs(c.request.Self)),
		checkBundlePaths(c.flags.bundles, c.others),
	)
}

// checkOtherHosts runs pghad check-host on each of them, if SSH may be used.
func (c *conversion) checkOtherHosts(ctx context.Context, plan *convert.Plan) error {
	if !c.flags.ssh {
		return nil
	}
	var errs []error
	for _, node := range c.others {
		c.sayf("checking %s", node.Name)
		needs := plan.NeedsToCheck(node)
		err := setup.WhileCalling(ctx, plan.Needs(c.request.Self), needs, func() error {
			return c.runAsCaller(ctx, "ssh -qt "+node.Address+" sudo pghad check-host "+needs.Argument(), c.Err)
		})
		if err != nil {
			errs = append(errs, fmt.Errorf("the host of %s is not ready (%w); see its messages above", node.Name, err))
		}
	}
	return errors.Join(errs...)
}

// adaptHost gives the agent's unit the limits of the old one, and has the log rotated.
func (c *conversion) adaptHost(ctx context.Context, plan *convert.Plan) error {
	place := c.options.Place
	if err := place.SetLimits(ctx, plan.Needs(c.request.Self).Limits); err != nil {
		return err
	}
	if plan.Log != "" { // The file keeps the rotation that it has.
		return nil
	}
	return place.RotateLog(setup.DefaultLog(c.journal.DataDir))
}

// configure writes this node's files and the bundles.
func (c *conversion) configure(ctx context.Context, plan *convert.Plan) error {
	j := c.journal
	options := c.options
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
			return setupError(err)
		}
		c.sayf("added the suffix %s to the certificates and the state of the former node", suffix)
	}
	if j.Phase == handover.Configuring { // An interrupted run may have left some files.
		for _, node := range c.others {
			_ = osuser.AsRoot(func() error { return os.Remove(bundlePath(c.flags.bundles, node.Name)) }) // writeBundles reports a remaining file.
		}
		if err := place.Discard(); err != nil {
			return err
		}
	}
	if err := j.Save(handover.Configuring); err != nil {
		return setupError(err)
	}
	if err := place.MakeDirs(j.StateDir, j.DataDir+".etcd"); err != nil {
		return setupError(err)
	}
	if err := j.Hold(); err != nil {
		return setupError(err)
	}
	if _, _, err := setup.New(plan.Cluster, options); err != nil {
		return setupError(err)
	}
	if _, err := setup.WritePermit(j.StateDir); err != nil {
		return setupError(err)
	}
	if err := c.checkNode(ctx, place, plan.Cluster.Store.Type == config.StoreEmbedded); err != nil {
		return err
	}
	if _, _, err := c.writeInitialBundles(ctx, place, c.flags.bundles, c.others, plan.NeedsToJoin); err != nil {
		return err
	}
	c.warnAboutZones(plan.Cluster, plan.Cluster.Layout())
	return j.Save(handover.Waiting)
}

// formStore starts the agents. It returns false if the operator has yet to install bundles.
func (c *conversion) formStore(ctx context.Context) (ready bool, err error) {
	place := c.options.Place
	if err := c.startNode(ctx, place); err != nil {
		return false, err
	}
	nodes, commands := remainingJoins(c.request.Cluster, place, initFlags{bundles: c.flags.bundles}, c.request.Self)
	missing := func(now stored.Cluster) (pending []string) {
		for _, node := range c.others {
			if _, present := now.Member(node.Name); !present {
				pending = append(pending, "pghad is not running on "+node.Name)
			}
		}
		return pending
	}
	if c.flags.ssh {
		if err := c.installBundles(ctx, nodes, commands, nil); err != nil {
			return false, err
		}
	} else if now, _ := c.nodeRecords(ctx, place); len(nodes) > 0 && len(missing(now)) > 0 { // The store may not exist yet.
		return false, c.print("PostgreSQL has not been touched yet. Join the other nodes, and then repeat this command:\n" + indented(commands))
	}
	return true, c.await(ctx, missing)
}

func (c *conversion) handOver(ctx context.Context) error {
	j := c.journal
	c.sayf("restarting PostgreSQL under pghad")
	if err := j.Detach(ctx, c.sayLine); err != nil {
		return &outcomeError{code: ExitUnknown, err: err}
	}
	if j.Phase == handover.Waiting {
		return fmt.Errorf("could not hand over the server: %s; it is back under %s; repeat this command to try again", j.Failure, j.Service.Unit)
	}
	c.sayf("PostgreSQL runs under pghad; clients can write while the replicas are cloned")
	return nil
}

// missingReplicas describes the nodes that do not stream yet, until commits wait for a replica.
func (c *conversion) missingReplicas(now stored.Cluster) (pending []string) {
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
func (c *conversion) await(ctx context.Context, pending func(stored.Cluster) []string) error {
	reported := map[string]bool{}
	changed := time.Now()
	for {
		now, err := c.nodeRecords(ctx, c.options.Place)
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
			c.sayf("waiting: %s", status)
		case time.Since(changed) > defaultStartTimeout:
			return fmt.Errorf("no progress for %s: %s", defaultStartTimeout, status)
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return stopReason(ctx)
		}
	}
}

// sayLine prints a line of progress, which may quote a process title.
func (a *app) sayLine(line string) { a.sayf("%s", clusterstate.Printable(line)) }

// checkHost returns the hidden command that init --existing runs on the other hosts, and in a copy of
// the agent's unit.
func (a *app) checkHost() *cobra.Command {
	var inUnit bool
	cmd := &cobra.Command{
		Use: "check-host NEEDS", Short: "Check that this host can replace an existing server (internal)", Hidden: true, Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			needs, err := setup.ParseNeeds(args[0])
			if err != nil {
				return err
			}
			a.begun = true
			if inUnit {
				return setup.CheckInUnit(cmd.Context(), needs)
			}
			place, err := a.defaultPlace()
			if err != nil && needs.Major != 0 { // The host of a witness may lack the user postgres.
				return err
			}
			place.File = setup.DefaultFile
			return place.CheckNeeds(cmd.Context(), needs)
		},
	}
	cmd.Flags().BoolVar(&inUnit, "in-unit", false, "perform the checks that depend on the systemd unit")
	return cmd
}
