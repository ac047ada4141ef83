package healthy_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"syscall"
	"time"
)

// circumstance is a column of the table of planned actions: a condition that holds before, during
// and after the action. Its fields describe what PostgreSQL can do under it.
type circumstance struct {
	name string
	// apply returns when the condition has demonstrably taken effect. It registers its own removal.
	apply func(*operation, context.Context) error

	slowStart   bool // it takes effect only when a server starts, which is verified afterward
	consumer    bool // the primary has a logical slot
	heldCommit  bool // no replica is running, so a commit waits and blocks a fast shutdown
	replicaDown bool // neither the store nor the commits can spare another node
}

var circumstances = []circumstance{
	{name: "none", apply: func(*operation, context.Context) error { return nil }},
	{name: "slow-start", slowStart: true, apply: (*operation).slowDownStarts},
	{name: "slow-consumer", consumer: true, apply: (*operation).startConsumer},
	{name: "waiting-commit", heldCommit: true, apply: (*operation).holdCommit},
	{name: "replica-down", replicaDown: true, apply: (*operation).loseReplica},
}

// mark creates a file that changes how postgresScript starts a server.
func (o *operation) mark(name, marker string) error {
	path := o.node(name).path(marker)
	o.onRemove(func() error { return os.Remove(path) })
	return os.WriteFile(path, nil, 0o644)
}

func (o *operation) slowDownStarts(context.Context) error {
	for _, name := range o.Servers() {
		if err := o.mark(name, slowMarker); err != nil {
			return err
		}
	}
	return nil
}

// inBackground runs a function until the condition is removed.
func (o *operation) inBackground(ctx context.Context, run func(context.Context)) {
	ctx, cancel := context.WithCancel(ctx)
	var task sync.WaitGroup
	task.Go(func() { run(ctx) })
	o.onRemove(func() error {
		cancel()
		task.Wait()
		return nil
	})
}

// holdCommit shuts down the replicas' servers and keeps them from starting, as a half-installed
// package would. Their agents keep the store available. A client then commits and waits.
func (o *operation) holdCommit(ctx context.Context) error {
	for _, name := range o.replicas {
		if err := o.breakServer(ctx, name); err != nil {
			return err
		}
	}
	o.unreplicatedSince = time.Now()
	conn, err := asApplication.with("application_name", "waiting").connect(ctx, o.node(o.primary))
	if err != nil {
		return err
	}
	o.inBackground(ctx, func(ctx context.Context) {
		// A warning does not excuse the acknowledgment, because most clients ignore warnings.
		_, err := conn.Exec(ctx, "SELECT pg_logical_emit_message(true, 'waiting', '')").ReadAll()
		o.released.Store(err == nil)
		_ = conn.Conn().Close() // the server may be gone
	})
	return o.eventually(ctx, returnsRow("SELECT pid FROM pg_stat_activity WHERE application_name = 'waiting' AND wait_event = 'SyncRep'"))
}

func (o *operation) breakServer(ctx context.Context, name string) error {
	if err := o.mark(name, brokenMarker); err != nil {
		return err
	}
	postmaster, err := o.Process(name, "postmaster")
	if err != nil {
		return err
	}
	if err := postmaster.Signal(syscall.SIGINT); err != nil {
		return err
	}
	return o.eventually(ctx, func(ctx context.Context, _ *node) error {
		control, err := o.node(name).controlData(ctx)
		if err == nil && control[stateField] != cleanStandby {
			return fmt.Errorf("%s is %s", name, control[stateField])
		}
		return err
	})
}

// loseReplica kills a replica's host, and waits until the other nodes have noticed.
func (o *operation) loseReplica(ctx context.Context) error {
	lost := o.replicas[len(o.replicas)-1]
	o.replicas = without(o.replicas, lost)
	o.seen.killed = lost
	reconnect, err := o.KillHost(ctx, lost)
	if err != nil {
		return err
	}
	o.onRemove(func() error { return o.StartNode(lost) })
	o.onRemove(reconnect)
	return o.eventually(ctx, func(ctx context.Context, n *node) error {
		records, err := n.Records(ctx)
		if err != nil {
			return err
		}
		if _, registered := records.Member(lost); registered {
			return errors.New("the replica is still registered")
		}
		return n.awaitCommit(ctx)
	})
}
