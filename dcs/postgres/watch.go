package postgres

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/timectx"
)

// pollTimeout is the time without a response after which watches report an error.
const pollTimeout = 5 * time.Second

// watchSet holds the open watches of a store. One goroutine polls for all of them.
type watchSet struct {
	changed chan struct{} // requests a poll

	mu       sync.Mutex
	byPrefix map[string][]*watch // watches with an invalid prefix are stored under ""
	polling  bool
}

// watch is one open watch. All fields are guarded by watchSet.mu.
type watch struct {
	out     chan dcs.Update // holds only the latest update
	current bool            // the last update was a state rather than an error
	last    []dcs.KV
	stop    func() bool // unregisters the watch from its context
}

// Watch implements [dcs.Store].
func (s *Store) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	set := &s.watches
	set.mu.Lock()
	defer set.mu.Unlock()
	w := &watch{out: make(chan dcs.Update, 1)}
	if s.ctx.Err() != nil {
		close(w.out)
		return w.out
	}
	if err := dcs.ValidatePrefix(prefix); err != nil {
		prefix = ""
		w.deliver(dcs.Update{Err: err})
	} else if !set.polling {
		set.polling = true
		s.spawn(s.pollLoop)
	}
	if set.byPrefix == nil {
		set.byPrefix = map[string][]*watch{}
	}
	set.byPrefix[prefix] = append(set.byPrefix[prefix], w)
	w.stop = context.AfterFunc(ctx, func() { set.remove(prefix, w) })
	set.wake()
	return w.out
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

func (w *watch) close() {
	w.stop()
	w.drain()
	close(w.out)
}

func (set *watchSet) remove(prefix string, w *watch) {
	set.mu.Lock()
	defer set.mu.Unlock()
	i := slices.Index(set.byPrefix[prefix], w)
	if i < 0 {
		return // closeAll has already closed the watch
	}
	w.close()
	set.byPrefix[prefix] = slices.Delete(set.byPrefix[prefix], i, i+1)
	if len(set.byPrefix[prefix]) == 0 {
		delete(set.byPrefix, prefix)
	}
	if len(set.byPrefix) == 0 {
		set.wake() // lets pollLoop exit
	}
}

func (set *watchSet) closeAll() {
	set.mu.Lock()
	defer set.mu.Unlock()
	for _, watches := range set.byPrefix {
		for _, w := range watches {
			w.close()
		}
	}
	set.byPrefix = nil
}

// wake requests a poll.
func (set *watchSet) wake() {
	select {
	case set.changed <- struct{}{}:
	default:
	}
}

// predictConflict reports whether a guard requires a key to be absent although a watch last saw
// that key present.
func (set *watchSet) predictConflict(guards []dcs.Guard) bool {
	set.mu.Lock()
	defer set.mu.Unlock()
	return slices.ContainsFunc(guards, func(g dcs.Guard) bool {
		return g.Absent && slices.ContainsFunc(set.byPrefix[g.Key], func(w *watch) bool {
			return w.current && len(w.last) > 0 && w.last[0].Key == g.Key
		})
	})
}

// startPoll returns a read request for each watched prefix. If it returns no requests, pollLoop
// must exit.
func (s *Store) startPoll() (requests []*readRequest) {
	set := &s.watches
	set.mu.Lock()
	defer set.mu.Unlock()
	select {
	case <-set.changed:
	default:
	}
	for prefix := range set.byPrefix {
		if prefix != "" {
			requests = append(requests, &readRequest{key: prefix, isPrefix: true})
		}
	}
	set.polling = len(requests) > 0
	if !set.polling {
		s.expiry.reset()
	}
	return requests
}

// publish delivers the result of a poll that was sent at asOf to the watches whose state changed.
func (set *watchSet) publish(requests []*readRequest, asOf time.Time, err error) {
	set.mu.Lock()
	defer set.mu.Unlock()
	for _, r := range requests {
		for _, w := range set.byPrefix[r.key] {
			switch {
			case err != nil:
				w.current = false
				w.deliver(dcs.Update{Err: err})
			case !w.current || !slices.EqualFunc(r.found, w.last, sameWrite):
				w.current = true
				w.last = r.found
				w.deliver(dcs.Update{KVs: cloneKVs(r.found), AsOf: asOf})
			}
		}
	}
}

func sameWrite(a, b dcs.KV) bool {
	return a.Key == b.Key && a.Revision == b.Revision && a.Session == b.Session
}

func cloneKVs(kvs []dcs.KV) []dcs.KV {
	kvs = slices.Clone(kvs)
	for i := range kvs {
		kvs[i].Value = slices.Clone(kvs[i].Value)
	}
	return kvs
}

// pollLoop polls the tables until the last watch is closed.
func (s *Store) pollLoop() {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	s.spawn(func() { s.listenLoop(ctx) })
	for backoff := minBackoff; ctx.Err() == nil; {
		requests := s.startPoll()
		if len(requests) == 0 {
			return
		}
		took, err := s.poll(requests)
		if err != nil {
			_ = timectx.Sleep(ctx, s.cfg.Clock, backoff)
			backoff = min(2*backoff, s.cfg.Look)
			continue
		}
		backoff = minBackoff
		wait := s.cfg.Look
		if at, ok := s.expiry.next(); ok {
			untilExpiry := s.cfg.Clock.Until(at)
			if untilExpiry <= 0 {
				s.expireInBackground()
			}
			wait = min(wait, max(untilExpiry, minBackoff))
		}
		timer := s.cfg.Clock.Timer(wait)
		// A steady stream of notifications must not keep a backend busy all the time.
		_ = timectx.Sleep(ctx, s.cfg.Clock, min(took, wait))
		select {
		case <-s.watches.changed:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
}

// poll reads the watched keys and all sessions, and returns the duration of the queries.
func (s *Store) poll(requests []*readRequest) (took time.Duration, err error) {
	clk := s.cfg.Clock
	ctx, cancel := timectx.With(s.ctx, clk, pollTimeout, "polling "+s.cfg.Tables)
	defer cancel()
	var asOf time.Time
	attempts := 0
	err = s.do(ctx, s.pool, call{op: "watch", object: s.cfg.Tables}, func(ctx context.Context, conn *pgx.Conn, _ func()) error {
		attempts++
		if attempts > 1 {
			s.expiry.reset()
		}
		asOf = clk.Now()
		if err := s.sendReads(ctx, conn, requests, nil); err != nil {
			return err
		}
		sent := clk.Now()
		rows, err := conn.Query(ctx, s.sql.sessions)
		if err != nil {
			return err
		}
		sessions, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (r sessionRow, err error) {
			err = row.Scan(&r.id, &r.renewals, &r.ttl, &r.remaining, &r.now)
			return r, err
		})
		if err == nil {
			s.expiry.observe(sessions, sent, clk.Now())
		}
		return err
	})
	if err != nil {
		s.expiry.reset()
	}
	if s.ctx.Err() == nil {
		s.watches.publish(requests, asOf, err)
	}
	return clk.Since(asOf), err
}

// listenLoop requests a poll whenever a client changes the tables, until ctx ends. Errors are
// ignored because pollLoop also polls periodically.
func (s *Store) listenLoop(ctx context.Context) {
	for backoff := minBackoff; ctx.Err() == nil; backoff = min(2*backoff, maxBackoff) {
		if s.listen(ctx) {
			backoff = minBackoff
		}
		_ = timectx.Sleep(ctx, s.cfg.Clock, backoff)
	}
}

// listen waits for notifications on a dedicated connection until that connection fails. It reports
// whether LISTEN succeeded.
func (s *Store) listen(ctx context.Context) (listened bool) {
	cfg := s.pool.Config()
	if cfg.BeforeConnect != nil && cfg.BeforeConnect(ctx, cfg.ConnConfig) != nil {
		return false
	}
	conn, err := pgx.ConnectConfig(ctx, cfg.ConnConfig)
	if err != nil {
		return false
	}
	defer func() {
		closing, cancel := timectx.With(context.WithoutCancel(ctx), s.cfg.Clock, time.Second, "closing a connection")
		defer cancel()
		_ = conn.Close(closing)
	}()
	_, err = conn.Exec(ctx, "LISTEN "+pgx.Identifier{s.cfg.Tables}.Sanitize())
	for ; err == nil; _, err = conn.WaitForNotification(ctx) {
		listened = true
		s.watches.wake() // the first poll covers the changes before LISTEN
	}
	return listened
}
