package ha

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/internal/starting"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// office is this node's term, with what the node remembers of it.
type office struct {
	Office
	warrant      *writelease.Warrant
	keeper       writelease.Keeper
	ctx          context.Context // ends with the write lease
	cancel       context.CancelCauseFunc
	asking       sync.WaitGroup // the goroutines that ask for promises and keep the guard's deadline
	enforced     chan struct{}  // closed when the goroutine that enforces the write lease has ended
	stopErr      error          // of that goroutine's stop; valid once enforced is closed
	state        lead.State
	start        *starting.Start     // of the server in place, nil if none is under way
	check        *lead.RecoveryCheck // for the next restart in place; complete once start is nil
	connURLs     map[string]string   // last published address of each node, kept for store outages
	tracker      *QuorumTracker
	tracked      uint64        // the server's generation that the tracker knows
	tracking     string        // what the tracker did or waits for
	others       []record.Host // what the nodes said of themselves when the tracker was called
	widening     widening
	cannotCommit string // see lead.State.CannotCommit
	trackerIdle  bool   // the tracker had nothing to do and nothing to wait for
	leaving      bool   // the server is about to be stopped for a switchover
	spares       leadership.Spares
}

// enterOffice begins the term: from now on a goroutine that does nothing else
// stops the server when the write lease expires, whatever the loop is waiting
// for, and another one requests follower leases while the renewal is uncertain.
func (l *leader) enterOffice(ctx context.Context, won *Office) {
	o := &office{Office: *won, enforced: make(chan struct{}), connURLs: map[string]string{}, spares: l.newSpares(), state: lead.State{Full: l.full}}
	o.warrant = writelease.New(l.locker, won.Lease, won.Recorded, l.promiseRequest(won), l.cfg.Timing.Promise())
	o.keeper = writelease.Keeper{Warrant: o.warrant, Peers: l.cfg.Peers, Store: l.cfg.Store, Key: l.keys.Quorum(), Hangs: l.progress.check, Timing: l.cfg.Timing, Clock: l.cfg.Clock}
	o.warrant.Seen(false, l.memory.State().Maintenance, nil) // not only from the next look on
	o.ctx, o.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	l.office = o
	l.server.detached()
	go func() {
		defer close(o.enforced)
		o.stopErr = o.warrant.Enforce(context.WithoutCancel(ctx), l.enforcement(context.WithoutCancel(ctx), o))
		l.poke()
	}()
	o.asking.Go(func() { l.askPromises(o) })
	o.asking.Go(func() { l.keepDeadline(o) })
	o.asking.Go(func() { o.keeper.Ask(o.ctx, o.asking.Go) })
	o.asking.Go(func() { o.keeper.Watch(o.ctx) })
	l.server.writable = true
	if l.cfg.Events.Office != nil {
		l.cfg.Events.Office(OfficeInfo{Term: o.Term, Begins: true})
	}
}

// renewOffice goes on with the term under another lease, or as another term on
// the same timeline. The server is not touched.
func (l *leader) renewOffice(next *Office) {
	o := l.office
	next.Former = o.Former
	if next.Term != o.Term {
		next.Former = quorum.Member{}
		o.spares = l.newSpares()
	}
	o.Office = *next
	o.warrant.Renewed(next.Lease, next.Recorded, l.promiseRequest(next))
}

// promiseRequest is what the members are asked in a term.
func (l *leader) promiseRequest(office *Office) PromiseRequest {
	return PromiseRequest{
		Cluster: l.keys.Prefix(), Term: office.Term, Nonce: office.Nonce, Primary: l.self(), For: l.cfg.Timing.TTL,
	}
}

// hasExpired reports whether the write lease has ended. Then it returns when the server is stopped, and the term is over.
func (l *leader) hasExpired(ctx context.Context) bool {
	if l.office == nil {
		return false
	}
	err := l.office.warrant.Check()
	if err != nil {
		l.endOffice(ctx, false, err)
	}
	return err != nil
}

// endOffice ends the term. Either the caller has stopped the server, or the
// write lease has expired and its goroutine stops it. The lock is released when
// no process of the server is left, also when the lease has ended: its key may
// be there still.
func (l *leader) endOffice(ctx context.Context, stopped bool, cause error) {
	o := l.office
	ctx = context.WithoutCancel(ctx)
	if !stopped {
		<-o.enforced
		stopped = o.stopErr == nil
	}
	if stopped {
		o.warrant.Leave(fmt.Errorf("term %d: %w", o.Term, cause)) // its end is no surprise
		bounded, cancel := l.request(ctx, "release of the leader lock")
		err := l.cfg.Effects.Run("office/release", func() error { return o.Lease.Release(bounded) })
		cancel()
		if err != nil {
			l.cfg.Logger.WarnContext(ctx, "leader lock not released, it will expire", "error", err)
		} else if !errors.Is(cause, ErrHandedOver) {
			o.keeper.TellEnded(ctx)
		}
	}
	l.leaveOffice(ctx, cause)
}

// leaveOffice ends the term without a look at the server, and waits for its
// goroutines.
func (l *leader) leaveOffice(ctx context.Context, cause error) {
	o := l.office
	o.warrant.Leave(fmt.Errorf("term %d: %w", o.Term, cause))
	o.cancel(cause)
	<-o.enforced
	o.asking.Wait()
	if o.tracker != nil {
		o.tracker.Close()
	}
	l.coordinator.Close()
	l.office, l.full = nil, o.state.Full
	l.cfg.Logger.InfoContext(ctx, "stepped down", "term", o.Term, "cause", cause)
	if l.cfg.Events.Office != nil {
		l.cfg.Events.Office(OfficeInfo{Term: o.Term, Cause: cause})
	}
}

// stepDown ends the term: first no process of the server is left, then the lock is released, so that the others need not wait
// for the lease. In maintenance a standby is left running, and a server that was stopped is not stopped again: another program
// may have started it since.
func (l *leader) stepDown(ctx context.Context, server pg.Status, cause error) error {
	l.cfg.Logger.WarnContext(ctx, "stepping down", "term", l.office.Term, "cause", cause)
	if !l.memory.State().Maintenance || !server.IsStandby() && !server.Ended() {
		// If that fails, or hangs, others may lead when the lease has ended: the
		// server can acknowledge nothing without the quorum.
		l.server.stuck.Store(true)
		if err := l.disableServer(ctx); err != nil {
			return err
		}
	}
	l.endOffice(ctx, true, cause)
	return nil
}

// takeUp gives this node, whose server runs as the recorded primary, its term
// back, or a new one. A server that could not be given one is stopped at once, but
// not in maintenance, on which it rests: there the next look decides again.
func (l *leader) takeUp(ctx context.Context, v observation) error {
	asked, cancel := l.request(ctx, "opening a session")
	lasts, err := leasing.LockerOf(l.locker).Lasting(asked)
	cancel()
	var office *Office
	if err == nil {
		if err := l.fitDeadline(ctx, lasts); err != nil {
			return err // that guard process stops the server in time, if nothing else does before
		}
		office, err = l.warrantAnew(ctx, v, 2*l.cfg.Timing.Request)
	}
	switch {
	case err != nil && l.memory.State().Maintenance:
		return err
	case err != nil:
		return errors.Join(err, l.server.stop(ctx, pg.StopImmediate))
	}
	l.enterOffice(ctx, office)
	return nil
}

// warrantAnew takes up this node's own holding of `leader`, or resumes
// leadership where it is free.
func (l *leader) warrantAnew(ctx context.Context, v observation, within time.Duration) (*Office, error) {
	asked, cancel := timectx.With(ctx, l.cfg.Clock, within, "taking up `leader`")
	defer cancel()
	if l.office != nil {
		leasing.LeaseOf(l.office.Lease).Yield() // what it protects goes on, under the next one
	}
	if mark, own := v.own(l.memory.State(), l.cfg.Name); own {
		return l.elector.TakeUp(asked, v.records, mark)
	}
	return l.elector.Return(asked, v.records)
}

// regain gets a lease again for a term that lives on promises or on maintenance,
// now that the store answers, or whose key has vanished from the store.
func (l *leader) regain(ctx context.Context, v observation, left time.Duration) (time.Duration, error) {
	office, err := l.warrantAnew(ctx, v, min(left, 2*l.cfg.Timing.Request))
	if err != nil {
		return shortPause, err
	}
	old := l.office.Lease
	l.renewOffice(office)
	l.release(ctx, old) // its session can end now; the key is another holding's
	return 0, nil
}

// vacate deletes this node's own `leader`, which an earlier agent or an earlier
// lease has left behind: no server of that term is left, and others need not wait
// until it expires.
func (l *leader) vacate(ctx context.Context, v observation) error {
	asked, cancel := l.request(ctx, "deleting the own leader lock")
	defer cancel()
	err := l.cfg.Effects.Run("office/vacate", func() error {
		_, err := l.cfg.Store.Commit(asked, dcs.Txn{
			If:   []dcs.Guard{dcs.Held(l.keys.Leader(), v.records.Leader.Created)},
			Then: leasing.Deletions(l.keys.Leader()),
		})
		return err
	})
	if err != nil {
		return fmt.Errorf("delete the own leader lock: %w", err)
	}
	l.cfg.Logger.InfoContext(ctx, "deleted own leader lock of an earlier term", "token", uint64(v.records.Leader.Created))
	return nil
}

// mark keeps on disk by which holding this node serves. Its data is the cluster's now.
func (l *leader) mark() error {
	o := l.office
	mark := OfficeMark{Term: o.Term, Nonce: o.Nonce, Token: o.Lease.Token()}
	return l.memory.Update(func(s *LocalState) { s.Office, s.Doubt, s.Crashed, s.Ahead = mark, "", pg.Position{}, false })
}

// learn takes in what the write lease of a term depends on. stuck says that the server should be
// stopped and could not be.
func (l *leader) learn(v observation, stuck bool) {
	l.doubts.Store(v.forgotten != "")
	l.noteOutage(v)
	if l.office == nil {
		return
	}
	if !v.server.Ended() {
		l.office.check = nil // the server has run since
	}
	var peers []Peer
	for _, h := range v.records.Members {
		l.office.connURLs[h.Name] = h.Value.ConnURL
		if h.Value.APIURL != "" {
			peers = append(peers, Peer{Name: h.Name, APIURL: h.Value.APIURL})
		}
	}
	fit := v.server.IsPrimary() && !l.office.state.IsFailing(l.cfg.Clock.Now(), l.cfg.Timing) && !stuck
	l.office.warrant.Seen(fit, l.memory.State().Maintenance, peers)
}
