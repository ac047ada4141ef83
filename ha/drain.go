package ha

import (
	"context"
	"time"

	"github.com/pghad/pghad/ha/internal/drain"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// drainServer announces the stop and waits for open transactions. It runs no reconcile steps, which
// could start an election or a clone. The write lease is still enforced in the background, and the
// drain ends as soon as the lease does or the server fails.
func (n *Node) drainServer(ctx context.Context) {
	status := n.status
	term := n.leader.activeTerm
	if !status.Server.GateOpen || !status.Server.IsStandby() && term == nil {
		return // the server has no clients, or has been handed over
	}
	status.Leaving = true
	n.setStatus(status, n.writeLease)
	if term != nil {
		ctx = term.ctx
	}
	var d drain.Drain
	for !d.Step(ctx, n.drainConfig()) && n.serverResponds(ctx) && timectx.Sleep(ctx, n.cfg.Clock, drain.Poll) == nil {
		n.watchdog.note()
	}
}

// stopPrimary performs a planned stop of the leader's server. It falls back to an immediate shutdown
// if the clean one makes no progress for the given time.
func (n *Node) stopPrimary(ctx context.Context, limit time.Duration) error {
	n.leader.activeTerm.stop = stopDone
	return n.server.stopPrimary(ctx, limit)
}

// finishArchiving archives the remaining WAL of the leader's stopped server. A failure is only
// logged, because the files stay in the queue.
func (n *Node) finishArchiving() {
	term := n.leader.activeTerm
	ctx, end := n.superviseStep(term.ctx, stepShutdown)
	defer end()
	if err := n.cfg.Postgres.FinishArchiving(ctx, term.writeLease); err != nil {
		n.cfg.Logger.WarnContext(ctx, "could not archive the remaining WAL; the archive may be incomplete until a primary runs again", "error", err)
	}
}

// afterDrain calls NodeConfig.AfterDrain on a primary.
func (n *Node) afterDrain() {
	if n.cfg.AfterDrain != nil && n.leader.active() {
		ctx, end := n.superviseStep(n.leader.activeTerm.ctx, stepShutdown)
		defer end()
		n.cfg.AfterDrain(ctx)
	}
}

// serverResponds reports whether the local server passes a status check.
func (n *Node) serverResponds(ctx context.Context) bool {
	ctx, cancel := n.request(ctx, "server status query")
	defer cancel()
	status, err := n.cfg.Postgres.Status(ctx)
	return err == nil && status.Health == pg.HealthAlive
}

// drainConfig returns the configuration for draining the local server.
func (n *Node) drainConfig() drain.Config {
	return drain.Config{
		Postgres: n.cfg.Postgres, Timeout: n.settings.DrainTimeout, Clients: n.leader.coordinator.drainingClients,
		Timing: n.cfg.Timing, Clock: n.cfg.Clock, Logger: n.cfg.Logger,
	}
}
