package hatest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// operatorHost is the name of the host on which operator commands run.
const operatorHost = "operator"

// Operate runs a program on a separate host named "operator", whose connection to the store can be
// cut like any other. Several programs can run concurrently. Their Env has no Disk, Peers or
// Postgres.
func (w *World) Operate(program Agent) {
	w.world.operate(program)
	w.world.Settle()
}

func (w *world) operate(program Agent) {
	w.operateAs(func(ctx context.Context, _ *agent, env Env) error { return program(ctx, env) })
}

func (w *world) operateAs(program func(context.Context, *agent, Env) error) {
	a := w.adopt(w.host(operatorHost).NewAgent())
	a.Run(a.runs(func(ctx context.Context, env Env) error { return program(ctx, a, env) }, a.env()))
}

// console provides an operator's tools: the admin commands, which need only the store, and raw
// writes to the store.
type console struct {
	agent *agent
	env   Env
	keys  record.Keys
	cmd   *admin.Operator
	ops   *operation.Client
}

func newConsole(a *agent, env Env, keys record.Keys, timing ha.Timing) (*console, error) {
	ops, err := operation.NewClient(operation.Config{
		Store: env.Store, Keys: keys, Timing: timing, Clock: env.Clock, Wall: env.Wall, Rand: env.Rand, Logger: env.Logger,
	})
	if err != nil {
		return nil, err
	}
	cmd, err := admin.NewOperator(admin.OperatorConfig(ops.Config()))
	if err != nil {
		return nil, err
	}
	return &console{agent: a, env: env, keys: keys, cmd: cmd, ops: ops}, nil
}

// operatorTimeout is how long an operator keeps retrying a command.
const operatorTimeout = 30 * time.Second

// retry repeats a command until it succeeds, is refused or exceeds operatorTimeout, as an operator
// would after a store error.
func (d *console) retry(ctx context.Context, command func(context.Context) error) error {
	began := d.env.Clock.Now()
	for {
		err := command(ctx)
		if err == nil || errors.Is(err, admin.ErrRefused) || errors.Is(err, ErrDead) || d.env.Clock.Since(began) > operatorTimeout {
			return err
		}
		if err := timectx.Sleep(ctx, d.env.Clock, 500*time.Millisecond); err != nil {
			return err
		}
	}
}

// switchover requests a switchover to the given node, or to the best candidate if to is empty, and
// waits for the result.
func (d *console) switchover(ctx context.Context, to string) error {
	var id string
	err := d.retry(ctx, func(ctx context.Context) (err error) {
		id, err = d.cmd.ScheduleSwitchover(ctx, admin.SwitchoverRequest{To: to, By: d.agent.Name})
		return err
	})
	if err != nil {
		return err
	}
	ctx, cancel := timectx.With(ctx, d.env.Clock, d.cmd.SwitchoverBound(), "watching a switchover")
	defer cancel()
	result, err := d.cmd.AwaitSwitchover(ctx, id, nil)
	d.env.Logger.Info("switchover result", "phase", string(result.Phase), "leader", result.Leader, "reason", result.Reason, "error", err)
	return nil
}

// schedule requests a switchover after a delay, measured on the operator's clock, from whichever
// node is then the leader.
func (d *console) schedule(ctx context.Context, to string, in, tolerance time.Duration) error {
	req := admin.SwitchoverRequest{To: to, By: d.agent.Name, At: d.env.Wall().Add(in), Tolerance: tolerance}
	return d.retry(ctx, func(ctx context.Context) error {
		_, err := d.cmd.ScheduleSwitchover(ctx, req)
		return err
	})
}

// cancel cancels the current switchover.
func (d *console) cancel(ctx context.Context) error {
	return d.retry(ctx, func(ctx context.Context) error { return d.cmd.CancelSwitchover(ctx, "", d.agent.Name) })
}

// errNotOff aborts a failover in which the operator would have to confirm falsely that a node is
// down.
var errNotOff = errors.New("a missing node is not powered off")

// failover forces an election. The operator decides it only if all missing nodes are powered off,
// and permits data loss only if lossy is true.
func (d *console) failover(ctx context.Context, to string, lossy bool, off func(quorum.Member) bool) error {
	return d.failoverWith(ctx, admin.FailoverRequest{Candidate: to, AllowLoss: lossy}, off)
}

// failoverWith is like failover, but accepts any request.
func (d *console) failoverWith(ctx context.Context, req admin.FailoverRequest, off func(quorum.Member) bool) error {
	req.By = d.agent.Name
	return d.retry(ctx, func(ctx context.Context) error {
		shown, err := d.cmd.PreviewFailover(ctx, req)
		if err != nil {
			return err
		}
		id := shown.Election
		if !shown.Open {
			if id, err = d.cmd.OpenElection(ctx, shown, req.By); err != nil {
				return err
			}
		}
		now, err := d.cmd.AwaitVotes(ctx, id, operatorTimeout/2, nil)
		if err != nil || now.Leader.Held() {
			return err
		}
		if shown, err = d.cmd.PreviewFailover(ctx, req); err != nil {
			return err
		}
		for _, m := range shown.Override.Missing {
			if !off(m) {
				return fmt.Errorf("%w: %s", errNotOff, m)
			}
		}
		return d.cmd.DecideElection(ctx, shown, req)
	})
}

// rebuild reconstructs the records from the nodes' local state, retrying until it succeeds. The
// operator excludes the unresponsive nodes if each of them is permanently down or now has a
// different incarnation.
func (d *console) rebuild(ctx context.Context, off func(node string) bool) error {
	req := operation.RebuildRequest{By: d.agent.Name}
	for {
		p, err := d.ops.ProposeRecords(ctx, req)
		if err != nil && !slices.ContainsFunc(p.Silent, func(node string) bool { return !off(node) && !slices.Contains(p.Said, node) }) {
			req.Without = p.Silent
		}
		if err == nil {
			err = d.ops.WriteRecords(ctx, p)
		}
		if err == nil || errors.Is(err, ErrDead) {
			return err
		}
		d.env.Logger.Info("could not rebuild records; retrying", "error", err)
		if err := timectx.Sleep(ctx, d.env.Clock, time.Second); err != nil {
			return err
		}
	}
}

// maintenance enables maintenance mode or requests its end.
func (d *console) maintenance(ctx context.Context, on bool) error {
	return d.retry(ctx, func(ctx context.Context) error {
		if on {
			return d.cmd.EnableMaintenance(ctx, d.agent.Name)
		}
		return d.cmd.DisableMaintenance(ctx)
	})
}

// invalidSwitchovers generate the invalid switchover records for the "garbage" incident.
var invalidSwitchovers = map[string]func(now stored.Cluster) (phase, value string){
	"null": func(stored.Cluster) (phase, value string) {
		return "scheduled", `{"hostname": null, "timeline": null, "destination": null}`
	},
	"host": func(now stored.Cluster) (phase, value string) {
		return "scheduled", string(stored.Encode(stored.Switchover{Hostname: "nobody", Timeline: now.Timeline.Value}))
	},
	"timeline": func(now stored.Cluster) (phase, value string) {
		return "scheduled", string(stored.Encode(stored.Switchover{Hostname: now.Leader.Holder, Timeline: now.Timeline.Value + pg.Timeline(7)}))
	},
	"phase": func(now stored.Cluster) (phase, value string) {
		return "dancing", string(stored.Encode(stored.Switchover{Hostname: now.Leader.Holder}))
	},
	"json":   func(stored.Cluster) (phase, value string) { return "scheduled", `{"hostname": "a", ` },
	"newer":  func(stored.Cluster) (phase, value string) { return "scheduled", `{"format": 99, "hostname": "a"}` },
	"middle": func(stored.Cluster) (phase, value string) { return "stopping", `{"hostname": "a"}` },
	"half":   func(stored.Cluster) (phase, value string) { return "committed", "" },
	"failed": func(stored.Cluster) (phase, value string) {
		return "failed", `{"reason": "called off, however far it had come"}`
	},
	"empty": func(stored.Cluster) (phase, value string) { return "", "" },
}

// deletedLocks are the locks that the "delete-lock" incident can delete. The leader lock is named
// "leadership" because "leader" is a placeholder for a host.
var deletedLocks = map[string]func(record.Keys) string{
	"leadership": record.Keys.Leader,
	"manager":    record.Keys.EpochManager,
	"switchover": record.Keys.SwitchoverLock,
}

// deleteLock deletes a lock's key, even if the lock is held.
func (d *console) deleteLock(ctx context.Context, name string) error {
	ctx, cancel := timectx.With(ctx, d.env.Clock, 2*time.Second, "deleting a lock")
	defer cancel()
	_, err := d.env.Store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: deletedLocks[name](d.keys), Delete: true}}})
	return err
}

// garbage unconditionally overwrites the switchover records with invalid values.
func (d *console) garbage(ctx context.Context, kind string) error {
	return d.retry(ctx, func(ctx context.Context) error {
		ctx, cancel := timectx.With(ctx, d.env.Clock, 2*time.Second, "writing garbage")
		defer cancel()
		now, err := ha.ReadRecords(ctx, d.env.Store, d.keys)
		if err != nil {
			return err
		}
		phase, value := invalidSwitchovers[kind](now)
		_, err = d.env.Store.Commit(ctx, dcs.Txn{Then: []dcs.Op{
			{Key: d.keys.SwitchoverState(), Value: []byte(phase)},
			{Key: d.keys.SwitchoverMaster(), Value: []byte(value)},
		}})
		return err
	})
}
