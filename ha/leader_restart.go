package ha

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file restarts the primary in place, on the same timeline and in the same term.

// finishShutdown turns a shutdown that another program has requested into a fast one, and waits for it
// as long as it makes progress.
func (l *leader) finishShutdown(ctx context.Context) error {
	l.cfg.Logger.WarnContext(ctx, "PostgreSQL is shutting down at the request of another program; restarting it",
		"hint", "run pghad maintenance enable before you stop it")
	return l.server.shutDown(ctx, l.cfg.Timing.TTL, "server/stop", func(ctx context.Context) error {
		return l.cfg.Postgres.Stop(ctx, pg.StopFast)
	})
}

// startPrimary starts the server as the primary of its current timeline. A long crash recovery
// continues in the background until it finishes, the write lease expires, or the server is stopped.
func (l *leader) startPrimary(ctx context.Context, v observation, setting pg.SyncSetting) error {
	term := l.activeTerm
	l.cfg.Logger.InfoContext(ctx, "restarting the primary in place", "term", term.Term, "process", string(v.server.Process), "replay_mb", v.disk.Unreplayed>>20)
	l.server.writable = true
	// A recovery check is valid for one restart. The next crash may damage other WAL.
	term.check = nil
	l.noteStart(pg.RolePrimary)
	return l.cfg.Effects.run("server/start-primary", func() error {
		if err := l.guard.setDeadline(ctx, term.writeLease); err != nil {
			return err
		}
		return l.runRestart(ctx, func() error {
			return l.cfg.Postgres.StartPrimary(term.ctx, term.writeLease, setting)
		})
	})
}

// runRestart runs one stage of a restart in place. It waits up to Timing.Observe for the stage to
// finish, or up to Timing.ElectionTimeout while no server process exists. After that, lead.Recovery
// decides whether to keep waiting.
func (l *leader) runRestart(ctx context.Context, stage func() error) error {
	term := l.activeTerm
	now := l.cfg.Clock.Now()
	start := &restart{done: make(chan struct{}), started: now, moved: now}
	term.start = start
	term.background.Go(func() {
		start.err = stage()
		close(start.done)
		l.notify()
	})
	limit := now.Add(l.cfg.Timing.ElectionTimeout)
	for {
		waiting, cancel := timectx.With(ctx, l.cfg.Clock, l.cfg.Timing.Observe, "restart in place")
		select {
		case <-start.done:
		case <-waiting.Done():
		}
		ended, err := start.ended()
		cancel()
		// The end of the term also cancels the stage, which may or may not have returned yet. The
		// step must have the same result in both cases.
		if cause := context.Cause(term.ctx); cause != nil {
			return cause
		}
		if ended {
			term.start = nil
			return err
		}
		status, err := l.cfg.Postgres.Status(ctx)
		launched := err == nil && !status.Ended()
		if launched || ctx.Err() != nil || !l.cfg.Clock.Now().Before(limit) {
			return err
		}
	}
}

// restart is a stage of a restart in place that runs in the background. It can take minutes if
// there is much WAL to replay. A nil restart means that none is in progress.
type restart struct {
	done    chan struct{} // closed when the start has finished; err is then valid
	err     error
	started time.Time
	file    string    // the WAL file that recovery has reached
	work    uint64    // the last sample of the server's work
	moved   time.Time // when file or work last changed
	// replayed is true once recovery has reached a WAL file.
	replayed bool
}

// ended reports whether the start has finished, and returns its error.
func (s *restart) ended() (bool, error) {
	if s == nil {
		return false, nil
	}
	select {
	case <-s.done:
		return true, s.err
	default:
		return false, nil
	}
}

// progress returns the progress of the recovery. If s is nil, it returns the amount of WAL that a
// start would have to replay.
func (s *restart) progress(now time.Time, server pg.Status, disk pg.OnDisk, work func() pg.Work) lead.Recovery {
	if s == nil {
		return lead.Recovery{Total: disk.Unreplayed}
	}
	// The sync of the data directory comes before the first WAL file, and can take minutes too.
	if counter := work().Counter(); server.Recovering != s.file || counter != s.work {
		s.file = server.Recovering
		s.work = counter
		s.moved = now
	}
	s.replayed = s.replayed || s.file != ""
	return lead.Recovery{
		Runs:          true,
		Total:         server.Recovery.Total,
		Done:          server.Recovery.Done,
		For:           now.Sub(s.started),
		StalledFor:    now.Sub(s.moved),
		Checkpointing: s.file == "" && s.replayed,
	}
}

// rewriteQuorum rewrites the quorum record unchanged, conditional on the revision that was just
// read. This prevents an earlier write with an unknown outcome from being applied later. Such a
// write could disagree with the synchronous setting that the server is about to start with.
func (l *leader) rewriteQuorum(ctx context.Context, recorded record.Rec[stored.Quorum]) error {
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	err = l.commitAsLeader(ctx, "office/rewrite-quorum", dcs.Txn{
		If:   []dcs.Guard{recorded.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Value: stored.Encode(recorded.Value.Next(nonce, recorded.Value.Config))}},
	})
	if err == nil {
		l.activeTerm.writeLease.Settle(recorded.Value.Config)
	}
	return err
}

// checkRecovery collects the WAL positions for a lead.RecoveryCheck. The result is in
// activeTerm.check once activeTerm.start has finished.
func (l *leader) checkRecovery(ctx context.Context, members []quorum.Member) error {
	term := l.activeTerm
	check := &lead.RecoveryCheck{Primary: lead.WALEnd{Node: l.cfg.Name}}
	var addresses []stored.Member
	for _, node := range term.standbys(members) {
		check.Standbys = append(check.Standbys, lead.WALEnd{Node: node})
		addresses = append(addresses, stored.Member{ConnURL: term.connURLs[node]})
	}
	term.check = check
	return l.runRestart(ctx, func() error {
		var wait sync.WaitGroup
		for i := range check.Standbys {
			standby := &check.Standbys[i]
			wait.Go(func() { standby.Position, standby.Err = l.standbyEnd(term.ctx, addresses[i]) })
		}
		wait.Wait() // a standby can take seconds, and a failing disk can lose more WAL in that time
		check.Primary.Position, check.Primary.Err = l.cfg.Postgres.RecoveryEnd(term.ctx)
		return nil
	})
}

// standbys returns the nodes that may hold WAL of the primary: the recorded members, and the
// cluster's other replicas that were connected in the primary's last status.
func (term *activeTerm) standbys(members []quorum.Member) []string {
	var nodes []string
	for _, m := range members {
		nodes = append(nodes, m.Node)
	}
	for _, sender := range term.state.Served.Senders {
		if m, err := quorum.ParseMember(sender.Name); err == nil && term.connURLs[m.Node] != "" {
			nodes = append(nodes, m.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// standbyEnd queries a standby's final WAL position. It retries for up to Timing.Request, because
// the standby may not have noticed yet that the primary crashed.
func (l *leader) standbyEnd(ctx context.Context, node stored.Member) (pg.Position, error) {
	host, port, err := node.Address()
	if err != nil {
		return pg.Position{}, errors.New("the node has not published its address")
	}
	ctx, cancel := l.request(ctx, "query of a standby's WAL position")
	defer cancel()
	for pause := shortPause; ; pause *= 2 {
		end, err := l.cfg.Postgres.StandbyEnd(ctx, pg.Upstream{Host: host, Port: port})
		if err == nil || timectx.Sleep(ctx, l.cfg.Clock, pause) != nil {
			return end, err
		}
	}
}
