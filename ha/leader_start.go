package ha

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/internal/starting"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// startPrimary starts the server as the primary of its current timeline. A long crash recovery
// continues in the background until it finishes, the write lease expires, or the server is stopped.
func (l *leader) startPrimary(ctx context.Context, view lead.View) error {
	o := l.activeTerm
	l.cfg.Logger.InfoContext(ctx, "restarting the primary in place", "term", o.Term, "process", string(view.Server.Process), "replay_mb", view.Recovery.Total>>20)
	l.server.writable, o.check = true, nil
	return l.cfg.Effects.Run("server/start-primary", func() error {
		if err := l.setDeadline(ctx, o); err != nil {
			return err
		}
		return l.inBackground(ctx, func() error {
			return l.cfg.Postgres.StartPrimary(o.ctx, o.writeLease, view.Quorum.Setting())
		})
	})
}

// inBackground runs one stage of a restart in place. It waits up to Timing.Observe for the stage to
// finish, or up to Timing.ElectionTimeout while no server process exists. After that, lead.Recovery
// decides whether to keep waiting.
func (l *leader) inBackground(ctx context.Context, stage func() error) error {
	o := l.activeTerm
	o.start = starting.Begin(l.cfg.Clock.Now(), o.background.Go, stage, l.notify)
	limit := l.cfg.Clock.Now().Add(l.cfg.Timing.ElectionTimeout)
	for {
		waiting, cancel := timectx.With(ctx, l.cfg.Clock, l.cfg.Timing.Observe, "restart in place")
		ended, err := o.start.Await(waiting)
		cancel()
		if ended {
			o.start = nil
			return err
		}
		seen, err := l.cfg.Postgres.Status(ctx)
		launched := err == nil && !seen.Ended()
		if launched || ctx.Err() != nil || !l.cfg.Clock.Now().Before(limit) {
			return err
		}
	}
}

// checkRecovery collects the WAL positions for a lead.RecoveryCheck. The result is in
// activeTerm.check once activeTerm.start has finished.
func (l *leader) checkRecovery(ctx context.Context, checker pg.RecoveryChecker, recorded quorum.Config) error {
	o := l.activeTerm
	check := &lead.RecoveryCheck{Primary: lead.WALEnd{Node: l.cfg.Name}}
	var addresses []record.Member
	for _, node := range o.standbys(recorded) {
		check.Standbys = append(check.Standbys, lead.WALEnd{Node: node})
		addresses = append(addresses, record.Member{ConnURL: o.connURLs[node]})
	}
	o.check = check
	return l.inBackground(ctx, func() error {
		var wait sync.WaitGroup
		for i := range check.Standbys {
			standby := &check.Standbys[i]
			wait.Go(func() { standby.Position, standby.Err = l.standbyEnd(o.ctx, checker, addresses[i]) })
		}
		check.Primary.Position, check.Primary.Err = checker.RecoveryEnd(o.ctx)
		wait.Wait()
		return nil
	})
}

// standbys returns the nodes that may hold WAL of the primary: the recorded members, and the
// cluster's other replicas that were connected in the primary's last status.
func (o *activeTerm) standbys(recorded quorum.Config) []string {
	var nodes []string
	for _, m := range recorded.Members {
		nodes = append(nodes, m.Node)
	}
	for _, sender := range o.state.Served.Senders {
		if m, err := quorum.ParseMember(sender.Name); err == nil && o.connURLs[m.Node] != "" {
			nodes = append(nodes, m.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// standbyEnd queries a standby's final WAL position. It retries for up to Timing.Request, because
// the standby may not have noticed yet that the primary crashed.
func (l *leader) standbyEnd(ctx context.Context, checker pg.RecoveryChecker, node record.Member) (pg.Position, error) {
	host, port, err := node.Address()
	if err != nil {
		return pg.Position{}, errors.New("the node has not published its address")
	}
	ctx, cancel := l.request(ctx, "query of a standby's WAL position")
	defer cancel()
	for pause := shortPause; ; pause *= 2 {
		end, err := checker.StandbyEnd(ctx, pg.Upstream{Host: host, Port: port})
		if err == nil || timectx.Sleep(ctx, l.cfg.Clock, pause) != nil {
			return end, err
		}
	}
}
