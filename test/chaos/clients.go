package main

import (
	"context"
	"errors"
	"math"
	"net"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// clients holds all clients that use the cluster during a run.
type clients struct {
	testbed.Load

	heartbeat *workload.Heartbeat
	registers *workload.Registers
	impatient *workload.Impatient // nil unless the servers protect canceled commits
	stopped   bool
	history   []workload.RegisterOp
}

// start starts the clients. Each pinned writer writes to one fixed node and connects from that
// node's host, so that it reaches the node even during a network partition. The other clients
// connect from this process's network.
func (c *clients) start(ctx context.Context, target workload.Target, cluster *testbed.Cluster, plan hatest.Plan) error {
	if err := workload.CreateTable(ctx, target); err != nil {
		return err
	}
	beside := target
	beside.Dial = cluster.DialAt
	err := c.StartClients(workload.WritersConfig{Target: target, Count: max(plan.Clients, 1), Every: plan.Every}, workload.PinnedConfig{Target: beside})
	if err != nil {
		return err
	}
	if c.heartbeat, err = workload.StartHeartbeat(workload.HeartbeatConfig{Target: target, Now: c.Ledger.Now}); err != nil {
		return err
	}
	if err := c.startImpatient(ctx, target, cluster); err != nil {
		return err
	}
	c.registers, err = workload.StartRegisters(ctx, workload.RegistersConfig{Target: target, Run: c.Ledger.Run(), Now: c.Ledger.Now})
	return err
}

// startImpatient starts clients with a timeout on each node's host, if the module was built.
func (c *clients) startImpatient(ctx context.Context, target workload.Target, cluster *testbed.Cluster) error {
	primary, err := target.Config("")
	if err != nil {
		return err
	}
	conn, err := pgconn.ConnectConfig(ctx, primary)
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // nothing is pending
	results, err := conn.Exec(ctx, "SELECT name FROM pg_settings WHERE name = 'pghad_hold.active';"+workload.ImpatientTable).ReadAll()
	if err != nil || len(results[0].Rows) == 0 {
		return err
	}
	var servers []*pgconn.Config
	for _, node := range target.Nodes {
		server, err := target.Config(node.Name)
		if err != nil {
			return err
		}
		server.DialFunc = func(ctx context.Context, _, address string) (net.Conn, error) {
			return cluster.DialAt(ctx, node.Name, address)
		}
		servers = append(servers, server)
	}
	c.impatient = workload.StartImpatient(servers...)
	return nil
}

// stop stops all clients. Further calls do nothing.
func (c *clients) stop() error {
	if c.stopped {
		return nil
	}
	c.stopped = true
	err := c.StopClients()
	if c.heartbeat != nil {
		c.heartbeat.Stop()
	}
	if c.impatient != nil {
		c.impatient.Stop()
	}
	if c.registers != nil {
		c.history = c.registers.Stop()
	}
	return errors.Join(err, c.Ledger.Close())
}

// checkTime limits the linearizability check of the register history.
const checkTime = time.Minute

// Verdicts of the linearizability check, in addition to verdictOK.
const (
	registersIllegal = "illegal"
	registersUnknown = "unknown" // the check timed out, so the result is inconclusive
)

// registerCheck is the result of the linearizability check.
type registerCheck struct {
	Operations int    `json:"operations"`
	Unknown    int    `json:"unknown"`
	Registers  int    `json:"registers"`
	Verdict    string `json:"verdict"` // ok, illegal, unknown (timed out), or the reason for skipping the check
}

// registerModel models a register with read, write and compare-and-swap operations.
var registerModel = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byName := map[string]int{}
		var parts [][]porcupine.Operation
		for _, op := range history {
			name := op.Input.(workload.RegisterOp).Register //nolint:errcheck,forcetypeassert // set by checkRegisters
			if _, known := byName[name]; !known {
				byName[name] = len(parts)
				parts = append(parts, nil)
			}
			parts[byName[name]] = append(parts[byName[name]], op)
		}
		return parts
	},
	Init: func() any { return int64(0) },
	Step: func(state, input, _ any) (bool, any) {
		op, now := input.(workload.RegisterOp), state.(int64) //nolint:errcheck,forcetypeassert // set by checkRegisters
		next := now
		if op.Kind == workload.RegisterWrite || op.Kind == workload.RegisterSwap && now == op.Expected {
			next = op.Value
		}
		return op.Outcome == workload.Unknown || op.Got == next, next
	},
}

// checkRegisters checks that the register history is linearizable. An operation with an unknown
// outcome may take effect at any time after it was sent, or never.
func checkRegisters(history []workload.RegisterOp, mode quorum.Mode) registerCheck {
	check := registerCheck{Operations: len(history)}
	names := map[string]bool{}
	operations := make([]porcupine.Operation, len(history))
	for i, op := range history {
		names[op.Register] = true
		operations[i] = porcupine.Operation{ClientId: i, Input: op, Call: int64(op.Call), Return: int64(op.Return)}
		if op.Outcome == workload.Unknown {
			check.Unknown++
			operations[i].Return = math.MaxInt64
		}
	}
	check.Registers = len(names)
	if mode == quorum.ModeAsync {
		check.Verdict = "not checked: async mode may lose commits"
		return check
	}
	switch porcupine.CheckOperationsTimeout(registerModel, operations, checkTime) {
	case porcupine.Ok:
		check.Verdict = verdictOK
	case porcupine.Illegal:
		check.Verdict = registersIllegal
	case porcupine.Unknown:
		check.Verdict = registersUnknown
	}
	return check
}
