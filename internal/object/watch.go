package object

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// watch is an open watch. Its channel buffers one update, and a new update replaces an unread one.
// All fields are guarded by Store.mu.
type watch struct {
	prefix    string
	since     uint64 // requests up to this number are too old for this watch
	delivered bool   // the last update was a state, not an error
	last      []dcs.KV
	asOf      time.Time // AsOf of the last update
	out       chan dcs.Update
	forget    func() bool // unregisters the context callback
}

// Watch implements dcs.Store.
func (s *Store) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &watch{prefix: prefix, since: s.lastSeq, out: make(chan dcs.Update, 1)}
	if s.ctx.Err() != nil {
		close(w.out)
		return w.out
	}
	s.watches = append(s.watches, w)
	w.forget = context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if i := slices.Index(s.watches, w); i >= 0 {
			s.watches = slices.Delete(s.watches, i, i+1)
			w.end()
			s.wakeWatchLoop()
		}
	})
	if err := dcs.ValidatePrefix(prefix); err != nil {
		w.prefix = ""
		w.deliver(dcs.Update{Err: err})
		return w.out
	}
	if s.watchLoopRunning {
		s.wakeWatchLoop() // the new watch needs a fresh read
		return w.out
	}
	s.watchLoopRunning = true
	s.wait.Go(s.watchLoop)
	return w.out
}

// end closes the watch. The caller must hold mu.
func (w *watch) end() {
	w.forget()
	w.drain()
	close(w.out)
}

func (w *watch) drain() {
	select {
	case <-w.out:
	default:
	}
}

func (w *watch) deliver(u dcs.Update) {
	w.drain()
	w.out <- u
}

// updateCache stores a newly observed state. If the state is older than the cached state and comes
// from a delayed response, updateCache ignores it and returns false. If an older state comes from a
// request that started later, it is accepted, because the object must have been rolled back.
func (s *Store) updateCache(now snapshot) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.snapshot.state != nil && now.state.Writes < s.snapshot.state.Writes && now.seq <= s.snapshot.staleThrough {
		return false
	}
	if now.seq == 0 {
		now.asOf = s.snapshot.asOf
	}
	if before := s.snapshot.state; before != nil && len(before.Marks) > 0 &&
		now.state.findWrite(before.Marks[len(before.Marks)-1], before.Writes-1) == outcomeNotApplied {
		s.lostWriteAt = now.at
	}
	s.outage.over(now.at)
	now.staleThrough = s.lastSeq
	other := s.snapshot.state == nil || s.snapshot.version != now.version
	s.snapshot = now
	s.recordRenewals(now)
	if other {
		s.wakeWatchLoop()
	}
	return true
}

// wakeWatchLoop wakes watchLoop. The caller must hold mu.
func (s *Store) wakeWatchLoop() {
	close(s.wake)
	s.wake = make(chan struct{})
}

func (s *Store) cached() snapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.snapshot
}

// watchLoop polls the object and delivers updates until no watches remain.
func (s *Store) watchLoop() {
	waiter, waits := s.cfg.Object.(Waiter)
	if waits {
		ctx, cancel := context.WithCancel(s.ctx)
		defer cancel()
		s.wait.Go(func() { s.waitLoop(ctx, waiter) })
	}
	var pause, failed time.Duration // polling interval, and backoff after failed polls
	for {
		s.mu.Lock()
		if len(s.watches) == 0 || s.ctx.Err() != nil {
			s.watchLoopRunning = false
			s.mu.Unlock()
			return
		}
		calm := s.cfg.Calm
		busy := s.cfg.Busy
		if waits && s.waitErr == nil {
			calm *= 10 // poll only in case a notification is lost
			busy = calm
		}
		keysChanged, due := s.deliverUpdates()
		if keysChanged {
			pause = busy
		}
		pause = max(busy, min(pause, calm))
		left := s.untilPoll(pause)
		if due {
			left = failed
		}
		wake := s.wake
		s.mu.Unlock()
		if left > 0 {
			timer := s.cfg.Clock.Timer(left)
			select {
			case <-wake:
				timer.Stop()
				continue
			case <-s.ctx.Done():
				timer.Stop()
				continue
			case <-timer.C:
			}
		}
		if err := s.poll(); err != nil && s.ctx.Err() == nil {
			s.reportError(err)
			failed = s.backoff(failed)
			continue
		}
		pause = min(2*pause, calm)
		failed = 0
	}
}

// backoff returns the next delay after a failure, which reduces the load on an overloaded store.
func (s *Store) backoff(pause time.Duration) time.Duration {
	return min(max(2*pause, s.cfg.Busy), s.cfg.Calm)
}

// deliverUpdates sends the cached state to each watch, unless the watch's last update had the same
// state and an AsOf time at least as recent. It reports whether keys were created or deleted, and
// whether a watch needs a fresh read. The caller must hold mu.
func (s *Store) deliverUpdates() (keysChanged, due bool) {
	for _, w := range s.watches {
		switch {
		case w.prefix == "":
			continue
		case s.snapshot.state == nil || !w.delivered && s.snapshot.seq <= w.since:
			due = true
			continue
		}
		kvs := s.snapshot.state.list(w.prefix)
		same := slices.EqualFunc(kvs, w.last, func(a, b dcs.KV) bool { return a.Key == b.Key && a.Revision == b.Revision })
		if w.delivered && same && !s.snapshot.asOf.After(w.asOf) {
			continue
		}
		// A created or deleted key usually starts a sequence of changes, such as an election. A
		// changed value usually does not.
		sameKey := func(a, b dcs.KV) bool { return a.Key == b.Key && a.Created == b.Created }
		keysChanged = keysChanged || !slices.EqualFunc(kvs, w.last, sameKey)
		w.delivered = true
		w.last = slices.Clone(kvs)
		w.asOf = s.snapshot.asOf
		w.deliver(dcs.Update{KVs: kvs, AsOf: w.asOf})
	}
	return keysChanged, due
}

// untilPoll returns the time until the next poll: the end of the interval or the next session
// expiry, whichever comes first. The caller must hold mu.
func (s *Store) untilPoll(pause time.Duration) time.Duration {
	if s.snapshot.state == nil {
		return pause
	}
	now := s.cfg.Clock.Now()
	left := s.snapshot.at.Add(pause).Sub(now)
	if at, found := s.nextExpiry(); found {
		left = min(left, at.Sub(now))
	}
	return max(left, 0)
}

// poll reads the object and removes expired sessions.
func (s *Store) poll() error {
	ctx, cancel := timectx.With(s.ctx, s.cfg.Clock, s.cfg.Timeout, "polling "+s.cfg.Name)
	defer cancel()
	read := &call{ctx: ctx, op: "read", on: s.cfg.Name, polls: true, apply: func(*state) error { return nil }}
	if err := s.do(read); err != nil {
		return err
	}
	s.mu.Lock()
	at, found := s.nextExpiry()
	s.mu.Unlock()
	if !found || at.After(s.cfg.Clock.Now()) {
		return nil
	}
	err := s.do(&call{ctx: ctx, op: "expire sessions in", on: s.cfg.Name, writes: true, apply: func(*state) error { return errNothing }})
	if errors.Is(err, errNothing) {
		return nil
	}
	return err
}

// errNothing is the result of the no-op write that poll issues. Every write removes expired
// sessions as a side effect, and poll needs only that side effect.
var errNothing = errors.New("nothing to write")

// waitLoop updates the cache from change notifications until ctx is done.
func (s *Store) waitLoop(ctx context.Context, waiter Waiter) {
	pause := time.Duration(0)
	for ctx.Err() == nil {
		last := s.cached()
		version, content, err := waiter.Wait(ctx, last.version)
		var now snapshot
		if err == nil {
			now, err = s.decodeResponse(version, content, 0)
		}
		if ctx.Err() != nil {
			return
		}
		s.setWaitError(err)
		if err != nil {
			pause = s.backoff(pause)
			_ = timectx.Sleep(ctx, s.cfg.Clock, pause)
			continue
		}
		pause = 0
		if !s.updateCache(now) {
			_ = s.poll() // read to distinguish a delayed notification from a rollback
		}
	}
}

// setWaitError records whether notifications work. While they do not, watchLoop falls back to
// regular polling.
func (s *Store) setWaitError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if (s.waitErr == nil) != (err == nil) {
		s.wakeWatchLoop()
	}
	s.waitErr = err
}

// reportError delivers err to all watches.
func (s *Store) reportError(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		if w.prefix != "" {
			w.delivered = false
			w.since = s.lastSeq
			w.deliver(dcs.Update{Err: err})
		}
	}
}
