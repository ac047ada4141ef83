package cli

import (
	"context"
	"io"

	"github.com/pghad/pghad/internal/app/nodeadmin"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/zones"
)

// This file serves the files that do not use the packages task and setup directly yet.

// Exit codes.
const (
	ExitDone    = task.ExitDone
	ExitRefused = task.ExitRefused
	ExitUsage   = task.ExitUsage
	ExitFailed  = task.ExitFailed
	ExitUnknown = task.ExitUnknown
)

const defaultStartTimeout = setup.StartTimeout

type usageError struct{ err error }

func (e *usageError) Error() string { return e.Unwrap().Error() }
func (e *usageError) Unwrap() error { return task.Usage(e.err) }

type outcomeError struct {
	code int
	err  error
}

func (e *outcomeError) Error() string { return e.err.Error() }
func (e *outcomeError) Unwrap() error { return task.Exit(e.code, e.err) }

var (
	stopReason       = task.StopReason
	setupError       = setup.WithExitCode
	addMissingNodes  = setup.AddMissingNodes
	bundlePath       = setup.BundlePath
	checkBundlePaths = setup.CheckBundlePaths
	indented         = setup.Joins.String
)

func remainingJoins(cluster setup.Cluster, _ setup.Place, flags initFlags, self setup.Node) (nodes, commands setup.Joins) {
	joins := (&setup.Installer{BundleDir: flags.bundles}).RemainingJoins(cluster, self)
	return joins, joins
}

func (a *app) installBundles(ctx context.Context, joins, _ setup.Joins, verify func() error) error {
	return a.installer(setup.Place{}).InstallBundles(ctx, joins, verify)
}

func (a *app) writeInitialBundles(ctx context.Context, place setup.Place, dir string, nodes []setup.Node, needs func(setup.Node) setup.Needs) (_ []string, undo func(), err error) {
	installer := a.installer(place)
	installer.BundleDir = dir
	undo, err = installer.WriteInitialBundles(ctx, nodes, needs)
	return nil, undo, err
}

func (a *app) runAsCaller(ctx context.Context, command string, out io.Writer) error {
	return a.installer(setup.Place{}).RunAsCaller(ctx, command, out)
}

func (a *app) checkNode(ctx context.Context, place setup.Place, member bool) error {
	return a.installer(place).CheckNode(ctx, member)
}

func (a *app) startNode(ctx context.Context, place setup.Place) error {
	return a.installer(place).StartNode(ctx)
}

func (a *app) awaitNodes(ctx context.Context, place setup.Place, nodes []setup.Node) error {
	return a.installer(place).AwaitNodes(ctx, nodes)
}

func (a *app) nodeRecords(ctx context.Context, place setup.Place) (stored.Cluster, error) {
	return a.installer(place).Records(ctx)
}

func (a *app) warnAboutZones(cluster setup.Cluster, layout zones.Layout) {
	a.installer(setup.Place{}).WarnAboutZones(cluster, layout)
}

type plannedStop struct {
	watch func(context.Context) (finish func() []string)
}

func (a *app) announceStop(ctx context.Context, c *client, node string) plannedStop {
	return plannedStop{nodeadmin.AnnounceStop(ctx, a.session(c, false), node).Watch}
}
