package simworld

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/leasing"
)

// store is an agent's connection to the simulated store. Each call has three steps: the request
// crosses the network, the shared store state (the authority) applies it, and the reply crosses the
// network. At each step the link may be cut, and the caller may have stopped waiting or died.
type store struct {
	agent  *Agent
	client dcs.Store
	shares bool // list results are shared with other agents and must not be modified
}

var _ dcs.Store = (*store)(nil)

// do performs a store call. The "traced" callback adds the content of the call to the trace. The
// driver runs the "apply" callback when the request reaches the store.
func (s *store) do(ctx context.Context, kind, key string, write bool, traced func(ID) ID, apply func(context.Context) error) error {
	return s.perform(ctx, &storeCall{kind: kind, key: key, write: write, traced: traced, apply: apply})
}

// perform is like do, for a call that has already been constructed.
func (s *store) perform(ctx context.Context, c *storeCall) error {
	c.store = s
	kind, key, write := c.kind, c.key, c.write
	if cause := context.Cause(ctx); cause != nil {
		return c.notSent(fmt.Errorf("%w: %w", ctx.Err(), cause))
	}
	gaveUp, err := s.agent.Exchange(ctx, "dcs "+kind, key, c.send)
	switch {
	case errors.Is(err, ErrDead):
		return c.notSent(err)
	case gaveUp && write:
		return fmt.Errorf("%s of %s: no reply: %w: %w: %w", kind, key, dcs.ErrAmbiguous, ctx.Err(), err)
	case gaveUp:
		return fmt.Errorf("%s of %s: no reply: %w: %w", kind, key, ctx.Err(), err)
	}
	return err
}

// storeCall is a call in progress.
type storeCall struct {
	store  *store
	kind   string
	key    string
	write  bool
	traced func(ID) ID // adds the written data to the trace
	apply  func(context.Context) error
	begun  func(id ID) (takes time.Duration) // if not nil, called by the driver when the request is sent

	task    *Task
	id      ID
	retried bool
	err     error
}

func (c *storeCall) notSent(cause error) error {
	if !c.write {
		return fmt.Errorf("%s of %s: %w", c.kind, c.key, cause)
	}
	return fmt.Errorf("%s of %s was not sent: %w: %w", c.kind, c.key, dcs.ErrUnavailable, cause)
}

func (c *storeCall) world() *World { return c.store.agent.world }
func (c *storeCall) from() string  { return c.store.agent.Host.Name }

func (c *storeCall) label(what string) func() string {
	return func() string {
		if often := c.kind == "renew" || c.kind == "list" || c.kind == "get"; often && !c.world().cfg.Detailed {
			return ""
		}
		text := fmt.Sprintf("%s %s %s %s", c.store.agent.Name, what, c.kind, c.key)
		if what == "receives" && c.err != nil {
			text += ": " + c.err.Error()
		}
		return text
	}
}

// send puts the request on the network.
func (c *storeCall) send(t *Task, id ID) {
	w := c.world()
	c.task, c.id = t, id
	w.StoreCalls++
	if c.kind == "list" || c.kind == "get" {
		w.StoreReads++
	}
	if c.traced != nil {
		w.Trace = c.traced(w.Trace)
	}
	delay := w.latency("request", id) + w.slowness("request", id, c.from(), StoreHost)
	w.Mu.Lock()
	t.call = c
	w.Mu.Unlock()
	if refused := w.storeRefuses(c.from(), id); refused {
		c.err = c.notSent(errors.New("connection refused"))
		t.Finish(w.Now()+delay, id, c.label("receives"), func() error { return c.err })
		return
	}
	if c.begun != nil {
		delay += c.begun(id)
	}
	w.After(delay, id, c.label("sends"), c.arrive)
}

// arrive runs at the time when the request is due at the store.
func (c *storeCall) arrive() {
	w := c.world()
	if h := c.store.agent.Host; c.write && h.unwritable > 0 || c.kind == "list" && h.unlistable > 0 {
		return
	}
	if !w.storeReachable(c.from(), StoreHost) || (!c.retried && w.Network.Of("lost request", c.id).Chance(w.cfg.Network.Loss)) {
		// The request is lost, or is delayed by the network until after its sender has given up.
		if !c.retried {
			c.visit(MarkLostCommit, MarkLostRenew, "")
		}
		if again := w.Network.Of("late", c.id); !c.retried && again.Chance(0.5) {
			c.retried = true
			w.After(w.Network.Of("how late", c.id).Spread(100*time.Millisecond, 20*time.Second), c.id.Str("late"), c.label("sends late"), c.arrive)
		}
		return
	}
	if wait := w.StoreStalledUntil - w.Now(); wait > 0 {
		w.After(wait, c.id.Str("stalled"), nil, c.arrive)
		return
	}
	c.err = c.apply(context.Background())
	if c.retried {
		w.Reach(MarkLateRequest)
	}
	delay := w.latency("reply", c.id) + w.slowness("reply", c.id, c.from(), StoreHost)
	w.Quietly(delay, c.id.Str("reply"), func() {
		lost := w.Network.Of("lost reply", c.id).Chance(w.cfg.Network.Loss)
		if lost || !w.storeReachable(StoreHost, c.from()) {
			if c.err == nil {
				c.visit(MarkAppliedCommit, MarkAppliedRenew, MarkAppliedSession)
			}
			return
		}
		c.task.Finish(w.Now(), c.id, c.label("receives"), func() error { return c.err })
	})
}

// visit records the coverage mark that corresponds to the kind of call.
func (c *storeCall) visit(commit, renew, session string) {
	what := map[string]string{"commit": commit, "renew": renew, "session": session}[c.kind]
	c.world().ReachIf(what != "", what)
}

func (s *store) Get(ctx context.Context, key string) (kv dcs.KV, err error) {
	var found dcs.KV
	err = s.do(ctx, "get", key, false, nil, func(ctx context.Context) (err error) {
		found, err = s.client.Get(ctx, key)
		return err
	})
	if err == nil {
		kv = found
	}
	return kv, err
}

func (s *store) List(ctx context.Context, prefix string) (kvs []dcs.KV, err error) {
	var found []dcs.KV
	var at time.Duration
	var torn *tornList
	begun := func(id ID) time.Duration {
		torn = s.tear(id, prefix)
		return torn.takes()
	}
	err = s.perform(ctx, &storeCall{kind: "list", key: prefix, begun: begun, apply: func(ctx context.Context) (err error) {
		at = s.agent.world.Now()
		found, err = s.list(ctx, prefix)
		found = torn.with(found)
		return err
	}})
	if err == nil {
		kvs = found
		s.agent.Looked.CompareAndSwap(0, int64(at))
	}
	return kvs, err
}

// Share lets a connection share list results with other connections. Its agent must not modify
// them.
func Share(shared dcs.Store) {
	if s, ok := shared.(*store); ok {
		s.shares = true
	}
}

// list lists the keys under prefix. It is called by the driver.
func (s *store) list(ctx context.Context, prefix string) ([]dcs.KV, error) {
	w := s.agent.world
	if s.shares && w.listed != nil && w.listedUnder == prefix {
		return w.listed, nil
	}
	kvs, err := s.client.List(ctx, prefix)
	if s.shares && err == nil {
		w.listed, w.listedUnder = kvs, prefix
	}
	return kvs, err
}

// tornList is a list that is not a snapshot: each key has its value from either the start or the
// end of the call. A nil tornList is a snapshot.
type tornList struct {
	world *World
	id    ID
	began []dcs.KV
}

// tear starts a list of prefix, which is torn with probability Network.Torn. It is called by the
// driver.
func (s *store) tear(id ID, prefix string) *tornList {
	w := s.agent.world
	if !w.Network.Of("torn", id).Chance(w.cfg.Network.Torn) {
		return nil
	}
	began, err := s.list(context.Background(), prefix)
	if err != nil {
		return nil
	}
	return &tornList{world: w, id: id, began: began}
}

// takes returns the extra duration of the torn list compared with a snapshot.
func (l *tornList) takes() time.Duration {
	if l == nil {
		return 0
	}
	return l.world.Network.Of("how torn", l.id).Spread(time.Millisecond, 300*time.Millisecond)
}

// with returns the result of the list call, given the store's keys at the end of the call.
func (l *tornList) with(now []dcs.KV) []dcs.KV {
	if l == nil {
		return now
	}
	early := func(kv dcs.KV) bool { return l.world.Network.Of("moment", l.id.Str(kv.Key)).Chance(0.5) }
	mixed := make([]dcs.KV, 0, len(now)+1)
	for _, kv := range l.began {
		if early(kv) {
			mixed = append(mixed, kv)
		}
	}
	for _, kv := range now {
		if !early(kv) {
			mixed = append(mixed, kv)
		}
	}
	slices.SortFunc(mixed, func(a, b dcs.KV) int { return strings.Compare(a.Key, b.Key) })
	same := func(kvs []dcs.KV) bool {
		return slices.EqualFunc(mixed, kvs, func(a, b dcs.KV) bool { return a.Key == b.Key && a.Revision == b.Revision })
	}
	l.world.ReachIf(!same(l.began) && !same(now), MarkTornList)
	return mixed
}

func (s *store) Commit(ctx context.Context, txn dcs.Txn) (rev dcs.Revision, err error) {
	if err := txn.Validate(); err != nil {
		return 0, err
	}
	txn = dcs.Txn{If: slices.Clone(txn.If), Then: slices.Clone(txn.Then)}
	var written dcs.Revision
	traced := func(d ID) ID {
		for _, op := range txn.Then {
			if !isTwin(op.Key) {
				d = d.Str(op.Key).Bytes(op.Value).Str(string(op.Session))
			}
		}
		return d
	}
	w := s.agent.world
	marks := w.cfg.Writes && len(txn.Then) > 0
	err = s.do(ctx, "commit", txnName(txn), true, traced, func(ctx context.Context) (err error) {
		written, err = s.client.Commit(ctx, txn)
		if err == nil {
			w.committed(s.agent, txn)
			if marks {
				s.agent.Mark("write", "after")
			}
		}
		return s.agent.Host.answer(txn, err)
	})
	if err == nil {
		rev = written
	}
	return rev, err
}

// txnName names a transaction by the keys that it writes or, if there are none, by the keys in its
// conditions. It omits the companion keys of locks. The name determines the latency of the call, so
// omitting these keys preserves the schedules that stored plans were written for.
func txnName(txn dcs.Txn) string {
	var names []string
	for _, op := range txn.Then {
		if !isTwin(op.Key) || len(txn.Then) == 1 {
			names = append(names, op.Key)
		}
	}
	if len(names) == 0 {
		for _, g := range txn.If {
			if !isTwin(g.Key) {
				names = append(names, "?"+g.Key)
			}
		}
	}
	return strings.Join(names, " ")
}

func isTwin(key string) bool { return strings.HasSuffix(key, leasing.TwinSuffix) }

func (s *store) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	var granted dcs.Session
	err := s.do(ctx, "session", ttl.String(), true, nil, func(ctx context.Context) (err error) {
		granted, err = s.client.NewSession(ctx, ttl)
		if err == nil {
			s.agent.Host.sessions = append(s.agent.Host.sessions, granted.ID())
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return &session{store: s, Session: granted}, nil
}

// Close does nothing. The connection is closed when the agent exits.
func (s *store) Close() error { return nil }

// session is the agent's side of a session.
type session struct {
	dcs.Session
	store *store
}

func (s *session) Renew(ctx context.Context) error {
	sent := s.store.agent.Clock.Now()
	return s.store.do(ctx, "renew", string(s.ID()), true, nil, func(ctx context.Context) error {
		err := s.Session.Renew(ctx)
		if err == nil {
			s.store.date(sent)
		}
		return err
	})
}

// date makes each of the agent's watches report, with probability Network.Dated, that its state is
// current as of the time at which the request was sent. It is called by the driver.
func (s *store) date(sent time.Time) {
	w := s.agent.world
	for _, wa := range w.watches {
		if wa.store.agent == s.agent && w.Network.Of("dated", wa.id.Num(wa.count)).Chance(w.cfg.Network.Dated) {
			wa.asOf = sent
			wa.schedule()
		}
	}
}

func (s *session) Close(ctx context.Context) error {
	return s.store.do(ctx, "close", string(s.ID()), true, nil, s.Session.Close)
}

// Watch delivers the states under prefix with a delay. It may skip states, and sometimes delivers
// the state from before the last change.
func (s *store) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	w := s.agent.world
	watch := &watch{store: s, prefix: prefix, ch: make(chan dcs.Update, 1)}
	w.Arrive(&Arrival{
		Host: s.agent.Host.Name, Life: s.agent.Life, Kind: "dcs watch", Key: prefix,
		Enter: func(id ID) {
			watch.id = id
			if !watch.closed {
				w.watches = append(w.watches, watch)
				watch.schedule()
			}
		},
	})
	context.AfterFunc(ctx, func() {
		w.Mu.Lock()
		defer w.Mu.Unlock()
		watch.closed = true
		close(watch.ch)
	})
	return watch.ch
}

// watch is an open watch.
type watch struct {
	store   *store
	prefix  string
	id      ID
	ch      chan dcs.Update
	closed  bool // guarded by world.Mu
	pending bool // an update is in flight
	count   uint64
	asOf    time.Time // if set, the next update is at least this recent
}

// schedule puts an update on the network.
func (wa *watch) schedule() {
	if wa.pending || wa.closed {
		return
	}
	w := wa.store.agent.world
	wa.pending = true
	wa.count++
	id := wa.id.Num(wa.count)
	h := wa.store.agent.Host
	asOf := wa.asOf
	delay := w.latency("news", id) + w.slowness("news", id, h.Name, StoreHost)
	var stale []dcs.KV
	isStale := w.Network.Of("stale", id).Chance(w.cfg.Network.Stale)
	if isStale {
		stale, _ = wa.store.list(context.Background(), wa.prefix)
		delay = w.Network.Of("how stale", id).Spread(100*time.Millisecond, 10*time.Second)
	}
	torn := wa.store.tear(id, wa.prefix)
	delay += torn.takes()
	w.Schedule(&Item{Due: w.Now() + delay, ID: id, agent: wa.store.agent, Run: func() {
		if h.watchesDelayed > 0 {
			h.delayedWatches = append(h.delayedWatches, wa)
			w.Reach(MarkSilentWatch)
			return
		}
		wa.pending = false
		if wa.store.agent.Host.muted > 0 {
			w.After(time.Second, id.Str("again"), nil, wa.schedule)
			return
		}
		if !w.storeReachable(StoreHost, wa.store.agent.Host.Name) {
			w.After(time.Second, id.Str("again"), nil, wa.schedule)
			wa.deliver(dcs.Update{Err: fmt.Errorf("watch %s: %w", wa.prefix, dcs.ErrUnavailable)})
			return
		}
		if isStale {
			w.Reach(MarkStaleWatch)
			wa.deliver(dcs.Update{KVs: stale, AsOf: asOf})
			wa.schedule() // the current state follows
			return
		}
		kvs, err := wa.store.list(context.Background(), wa.prefix)
		wa.deliver(dcs.Update{KVs: torn.with(kvs), Err: err, AsOf: asOf})
		if torn != nil {
			wa.schedule() // the latest state is eventually delivered
		}
	}})
}

// deliver sends an update, replacing any unread one.
func (wa *watch) deliver(u dcs.Update) {
	w := wa.store.agent.world
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if wa.closed {
		return
	}
	w.StoreCalls++
	select {
	case <-wa.ch:
	default:
	}
	wa.ch <- u
}
