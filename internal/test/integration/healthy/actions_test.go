package healthy_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"syscall"
)

// action is a row of the table of planned actions. Its fields describe what the operator asks for,
// never what pghad does.
type action struct {
	name string
	run  func(*operation, context.Context) error

	stops      scope // the servers that have to stop, or ""
	agents     bool  // their agents stop too, and so do their members of the store
	switchover bool  // the operator asks for a switchover
	// outgrows is true if the primary starts with a higher limit than the replicas have, so that they
	// cannot replay until they restart.
	outgrows bool
}

var actions = []action{
	{name: "stop-replica", stops: onReplica, agents: true, run: (*operation).stopInTurn},
	{name: "stop-primary", stops: onPrimary, agents: true, run: (*operation).stopInTurn},
	{name: "stop-replicas-first", stops: onAll, agents: true, run: (*operation).stopInTurn},
	{name: "stop-primary-first", stops: onAll, agents: true, run: (*operation).stopPrimaryFirst},
	{name: "stop-at-once", stops: onAll, agents: true, run: (*operation).stopAtOnce},

	{name: "restart-replica-agent", stops: onReplica, agents: true, run: (*operation).restartAgents},
	{name: "restart-primary-agent", stops: onPrimary, agents: true, run: (*operation).restartAgents},
	{name: "restart-all-agents", stops: onAll, agents: true, run: (*operation).restartAgents},

	{name: "reboot-replica", stops: onReplica, agents: true, run: (*operation).reboot},
	{name: "reboot-primary", stops: onPrimary, agents: true, run: (*operation).reboot},
	{name: "reboot-all", stops: onAll, agents: true, run: (*operation).reboot},

	{name: "restart-replica", stops: onReplica, run: (*operation).restartServers},
	{name: "restart-primary", stops: onPrimary, run: (*operation).restartServers},
	{name: "restart-all", stops: onAll, run: (*operation).restartServers},

	{name: "reload", run: (*operation).reloadFiles},
	{name: "edit-config", run: (*operation).editLiveParameter},
	{name: "raise-limit", stops: onAll, run: (*operation).raiseLimit},
	{name: "lower-limit", stops: onAll, run: (*operation).lowerLimit},
	{name: "alter-system-restart-primary", stops: onPrimary, outgrows: true, run: (*operation).alterSystem},
	{name: "alter-system-restart-all", stops: onAll, outgrows: true, run: (*operation).alterSystem},

	{name: "switchover", stops: onPrimary, switchover: true, run: (*operation).switchOver},
	{name: "maintenance", run: (*operation).maintain},
}

// stopInTurn stops one agent after the other, the primary's last, and later starts them again.
func (o *operation) stopInTurn(ctx context.Context) error { return o.stopInOrder(ctx, o.targets) }

func (o *operation) stopPrimaryFirst(ctx context.Context) error {
	return o.stopInOrder(ctx, append([]string{o.primary}, o.replicas...))
}

func (o *operation) stopInOrder(ctx context.Context, names []string) error {
	for _, name := range names {
		if err := o.stopNode(ctx, name); err != nil {
			return err
		}
	}
	return o.resumeLater(ctx)
}

func (o *operation) stopAtOnce(ctx context.Context) error {
	if err := o.onTargets(ctx, o.stopNode); err != nil {
		return err
	}
	return o.resumeLater(ctx)
}

// restartAgents starts each agent as soon as it has exited, even if others are still stopping.
func (o *operation) restartAgents(ctx context.Context) error {
	return o.onTargets(ctx, func(ctx context.Context, name string) error {
		if err := o.stopNode(ctx, name); err != nil {
			return err
		}
		return o.startAgent(ctx, name)
	})
}

// reboot differs from a stop in that a host goes silent as soon as its agent has exited.
func (o *operation) reboot(ctx context.Context) error {
	if err := o.onTargets(ctx, o.shutDownHost); err != nil {
		return err
	}
	return o.resumeLater(ctx)
}

func (o *operation) restartServers(ctx context.Context) error {
	args := []string{"restart", "--yes"}
	if o.action.stops != onAll {
		args = append(args, o.targets...)
	}
	return o.command(ctx, steps(o.restarted(o.targets...), o.undisturbed), args...)
}

// reloadFiles reloads a changed postgresql.conf with the command, and then with the unit's signal.
func (o *operation) reloadFiles(ctx context.Context) error {
	const parameter = "temp_buffers"
	value, err := o.nextValue(ctx, parameter, +1)
	if err != nil {
		return err
	}
	line := fmt.Sprintf("%s = %d\n", parameter, value)
	for _, name := range o.Servers() {
		if err := o.node(name).editFile("data/postgresql.conf", func(text string) string { return text + line }); err != nil {
			return err
		}
	}
	if err := o.command(ctx, o.onRunning(hasValue(parameter, value)), "reload"); err != nil {
		return err
	}
	for _, name := range o.nodesUp() {
		pid, err := o.Agent(name)
		if err != nil {
			return err
		}
		if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
			return err
		}
	}
	return o.hold(ctx)
}

func (o *operation) editLiveParameter(ctx context.Context) error {
	const parameter = "maintenance_work_mem"
	value, err := o.nextValue(ctx, parameter, +1)
	if err != nil {
		return err
	}
	if err := o.editConfig(ctx, o.onRunning(hasValue(parameter, value)), parameter, value); err != nil {
		return err
	}
	return o.hold(ctx)
}

func (o *operation) raiseLimit(ctx context.Context) error {
	return o.changeLimit(ctx, "max_worker_processes", +1)
}

func (o *operation) lowerLimit(ctx context.Context) error {
	return o.changeLimit(ctx, "max_locks_per_transaction", -1)
}

// changeLimit follows the manual for a parameter that requires a restart.
func (o *operation) changeLimit(ctx context.Context, parameter string, change int) error {
	value, err := o.nextValue(ctx, parameter, change)
	if err != nil {
		return err
	}
	if err := o.editConfig(ctx, needsRestart(parameter), parameter, value); err != nil {
		return err
	}
	return o.command(ctx, steps(hasValue(parameter, value), o.undisturbed), "restart", "--yes", "--pending")
}

func (o *operation) editConfig(ctx context.Context, goal step, parameter string, value int) error {
	return o.command(ctx, goal, "edit-config", "--yes", "--wait", "--pg", parameter+"="+strconv.Itoa(value))
}

func (o *operation) alterSystem(ctx context.Context) error {
	const parameter = "max_connections"
	value, err := o.nextValue(ctx, parameter, +1)
	if err != nil {
		return err
	}
	alter := steps(
		execute(fmt.Sprintf("ALTER SYSTEM SET %s = %d", parameter, value)),
		execute("SELECT pg_reload_conf()"))
	if err := alter(ctx, o.node(o.primary)); err != nil {
		return err
	}
	if err := o.eventually(ctx, needsRestart(parameter)); err != nil {
		return err
	}
	return o.restartServers(ctx)
}

func (o *operation) switchOver(ctx context.Context) error {
	return o.command(ctx, func(ctx context.Context, n *node) error {
		now, err := n.findPrimary(ctx)
		if err == nil && now.server == o.primary {
			return fmt.Errorf("%s is still the primary", o.primary)
		}
		return err
	}, "switchover", "--yes", "--abandon-slots="+strconv.FormatBool(o.under.consumer))
}

// maintain stops all agents in maintenance mode, which must leave the servers running.
func (o *operation) maintain(ctx context.Context) error {
	if err := o.command(ctx, steps(), "maintenance", "enable", "--wait"); err != nil {
		return err
	}
	for _, name := range o.nodesUp() {
		o.stopAgent(ctx, name)
	}
	if err := o.hold(ctx); err != nil {
		return err
	}
	for _, name := range o.nodesUp() {
		if err := o.startAgent(ctx, name); err != nil {
			return err
		}
	}
	// The command needs the store, whose members have just started.
	err := o.eventually(ctx, func(ctx context.Context, n *node) error {
		_, err := n.history(ctx)
		return err
	})
	if err != nil {
		return err
	}
	return o.command(ctx, o.undisturbed, "maintenance", "disable", "--wait")
}

// nextValue returns a value that is higher or lower than that of every running server.
func (o *operation) nextValue(ctx context.Context, parameter string, change int) (int, error) {
	var values []int
	err := o.onRunning(func(ctx context.Context, n *node) error {
		value, err := n.number(ctx, "SELECT setting FROM pg_settings WHERE name = '"+parameter+"'")
		values = append(values, value+change)
		return err
	})(ctx, o.node(o.primary))
	if change < 0 {
		return slices.Min(values), err
	}
	return slices.Max(values), err
}

func hasValue(parameter string, value int) step {
	return returnsRow(fmt.Sprintf("SELECT 1 FROM pg_settings WHERE name = '%s' AND setting = '%d'", parameter, value))
}

func needsRestart(parameter string) step {
	return returnsRow("SELECT 1 FROM pg_settings WHERE name = '" + parameter + "' AND pending_restart")
}
