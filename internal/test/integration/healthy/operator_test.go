package healthy_test

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// stopTimeout is the unit's TimeoutStopSec. TestUnit compares the two.
	stopTimeout = 60 * time.Second
	// hopelessTimeout is the timeout of a command that may wait for as long as the condition lasts.
	hopelessTimeout = 40 * time.Second
	// goalTimeout is the time after a command's success in which its effect must be visible.
	goalTimeout = 30 * time.Second
)

// onTargets runs a function for all of the action's nodes at once.
func (o *operation) onTargets(ctx context.Context, do func(context.Context, string) error) error {
	errs := make([]error, len(o.targets))
	var tasks sync.WaitGroup
	for i, name := range o.targets {
		tasks.Go(func() { errs[i] = do(ctx, name) })
	}
	tasks.Wait()
	return errors.Join(errs...)
}

// stopAgent does what `systemctl stop pghad` does. It sends SIGTERM to the agent alone, and SIGKILL
// after the timeout. No shutdown of these small servers has a reason to extend the timeout.
func (o *operation) stopAgent(ctx context.Context, name string) {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	o.logf("stopping the agent of %s", name)
	o.require(ruleOutcome, o.StopAgent(ctx, name))
	o.logf("the agent of %s has exited", name)
}

// stopNode stops an agent, which must take its server along.
func (o *operation) stopNode(ctx context.Context, name string) error {
	o.stopAgent(ctx, name)
	if _, err := o.Postmaster(name); err == nil {
		o.require(ruleOutcome, fmt.Errorf("the server of %s outlived its agent", name))
	}
	return ctx.Err()
}

// shutDownHost stops a node, kills what is left, and keeps the host silent until startAgent.
func (o *operation) shutDownHost(ctx context.Context, name string) error {
	if err := o.stopNode(ctx, name); err != nil {
		return err
	}
	reconnect, err := o.KillHost(ctx, name)
	if err != nil {
		return err
	}
	o.reconnects.Store(name, reconnect)
	return nil
}

func (o *operation) startAgent(_ context.Context, name string) error {
	o.logf("starting the agent of %s", name)
	if reconnect, silent := o.reconnects.LoadAndDelete(name); silent {
		if err := reconnect.(func() error)(); err != nil { //nolint:errcheck // only such functions are stored
			return err
		}
	}
	return o.StartNode(name)
}

// hold gives pghad the time to hold an election or to stop the primary. If PostgreSQL can serve the
// application without the stopped nodes, it must do so afterward.
func (o *operation) hold(ctx context.Context) error {
	if err := timectx.Pause(ctx, reactionTime); err != nil {
		return err
	}
	if !o.losesMajority() && !o.under.heldCommit {
		o.require(ruleClient, o.eventually(ctx, commits))
	}
	return nil
}

// resumeLater inspects the cluster while the action's nodes are stopped, and then starts them.
func (o *operation) resumeLater(ctx context.Context) error {
	inspect := o.hold
	if o.action.stops == onAll {
		inspect = o.inspectFinalSegments
	}
	if err := inspect(ctx); err != nil {
		return err
	}
	return o.onTargets(ctx, o.startAgent)
}

// inspectFinalSegments checks the archive of a stopped cluster. A primary that shuts down cleanly
// archives all segments before the one with its shutdown checkpoint.
func (o *operation) inspectFinalSegments(ctx context.Context) error {
	for _, name := range o.targets {
		control, err := o.node(name).controlData(ctx)
		if err != nil {
			return err
		}
		o.logf("%s is %s at %s", name, control[stateField], control[checkpointField])
		if control[stateField] != cleanPrimary {
			continue
		}
		final, err := segmentOf(control[checkpointField])
		if err != nil {
			return err
		}
		if err := o.checkArchived(o.firstSegment, final-1); err != nil {
			o.require(ruleArchive, fmt.Errorf("after the shutdown of %s, %w", name, err))
		}
	}
	return nil
}

// command runs a pghad command, and records its exit code along with what happened. The goal is a
// check on the original primary that passes if the command has done what it was asked to do.
func (o *operation) command(ctx context.Context, goal step, args ...string) error {
	result := commandResult{line: strings.Join(args, " ")}
	timeout := 2 * *deadline
	if !o.isFeasible() {
		timeout = hopelessTimeout
	}
	before, err := o.recorded(startsFile)
	if err != nil {
		return err
	}
	o.logf("running pghad %s", result.line)
	out, err := o.Command(ctx, args[0], append(args[1:], "--timeout", timeout.String())...)
	o.logf("%serror: %v", out, err)
	if exit, exited := errors.AsType[*exec.ExitError](err); exited {
		result.exitCode = exit.ExitCode()
	} else if err != nil {
		return err
	}
	after, err := o.recorded(startsFile)
	if err != nil {
		return err
	}
	for _, name := range o.nodesUp() {
		result.restarted = result.restarted || len(after[name]) > len(before[name])
	}
	if result.exitCode == 0 {
		result.unmet = o.within(ctx, goalTimeout, goal)
	}
	o.seen.commands = append(o.seen.commands, result)
	return nil
}

// eventually repeats a check on the original primary until it passes.
func (o *operation) eventually(ctx context.Context, check step) error {
	return o.within(ctx, *deadline, check)
}

func (o *operation) within(ctx context.Context, timeout time.Duration, check step) error {
	end := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(ctx, end)
	defer cancel()
	primary := o.node(o.primary)
	var reason error
	err := testbed.Until(ctx, pollInterval, "the expected state", func(ctx context.Context) error {
		err := check(ctx, primary)
		if reason == nil || time.Now().Before(end) { // an interrupted check reports only the timeout
			reason = err
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("after %s: %w", timeout, reason)
	}
	return nil
}

// onRunning turns a step for the primary into one for every server that the condition leaves running.
func (o *operation) onRunning(s step) step {
	if o.under.heldCommit {
		return s
	}
	return func(ctx context.Context, _ *node) error {
		for _, name := range o.nodesUp() {
			if err := s(ctx, o.node(name)); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
		return nil
	}
}

func commits(ctx context.Context, n *node) error { return n.awaitCommit(ctx) }

// restarted checks that the servers have started since the case began.
func (o *operation) restarted(names ...string) step {
	return func(context.Context, *node) error {
		starts, err := o.recorded(startsFile)
		if err != nil {
			return err
		}
		if at := slices.IndexFunc(names, func(name string) bool { return len(starts[name]) == 0 }); at >= 0 {
			return fmt.Errorf("%s was not restarted", names[at])
		}
		return nil
	}
}

// undisturbed checks that the primary has kept its role and its logical slot, and that the running
// replicas replay its WAL.
func (o *operation) undisturbed(ctx context.Context, primary *node) error {
	end, err := primary.number(ctx, "SELECT pg_current_wal_flush_lsn() - '0/0'")
	if err != nil {
		return err
	}
	if o.under.consumer {
		if err := consumerLags(ctx, primary); err != nil {
			return err
		}
	}
	replayed := fmt.Sprintf("SELECT 1 WHERE NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() - '0/0' >= %d", end)
	if err := timectx.Pause(ctx, pollInterval); err != nil { // replay lags even on a sound replica
		return err
	}
	return o.onRunning(returnsRow(replayed))(ctx, primary)
}
