package dcstest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/timectx"
)

// Faulty returns a store whose calls reach s through link, so that a [Cluster] without a network
// can implement [Partitioner], [ReplyDropper] and [Gateway]. Closing the result closes s.
func Faulty(s dcs.Store, link *Link) dcs.Store { return newFaulty(s, link) }

// newFaulty wraps s and injects the fault that the injector chooses for each call. It works with any
// implementation, and inside a testing/synctest bubble. Delays use the real clock, which is the
// fake clock inside a bubble.
//
// A Faulty store still satisfies the dcs contract, provided that callFault.Fail and
// callFault.Answer do. Closing it cancels all calls in progress and closes s. As with real stores,
// it is unspecified whether a call succeeds if its reply arrives at the instant its context is
// done.
func newFaulty(s dcs.Store, in injector) dcs.Store {
	f := &faulty{inner: s, injector: in, clock: clock.New(), calls: map[callKind]int{}}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	return f
}

type faulty struct {
	inner    dcs.Store
	injector injector
	clock    clock.Clock

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	mu      sync.Mutex // guards the fields below and serializes the injector
	closed  bool
	calls   map[callKind]int
	held    <-chan struct{} // closed when the last held request has been applied
	flights sync.WaitGroup
}

// errLost is the result of a request that never arrives.
var errLost = errors.New("the request was lost")

// flight is a call in progress.
type flight struct {
	call   storeCall
	fault  callFault
	before <-chan struct{} // if held: closed when all earlier held requests have been applied
	landed func()          // if held: called once, when the request is applied or dropped
}

// begin consults the injector. It returns false if the call should be passed through unchanged.
func (f *faulty) begin(call storeCall) (*flight, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls[call.Kind]++
	call.N = f.calls[call.Kind]
	fault := f.injector.inject(call)
	if f.closed || fault.none() {
		return nil, false
	}
	fl := &flight{call: call, fault: fault, landed: func() {}}
	if fault.Hold != nil && fault.Fail == nil && !fault.Lose {
		landed := make(chan struct{})
		fl.before, f.held = f.held, landed
		fl.landed = func() { close(landed) }
	}
	return fl, true
}

// start runs a goroutine that Close waits for. It returns false if the store is closed.
func (f *faulty) start(run func()) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return false
	}
	f.flights.Go(run)
	return true
}

// travel waits until the simulated request reaches the store, or returns an error if the request
// never will.
func (f *faulty) travel(fl *flight) error {
	if fl.fault.Lose {
		return errLost
	}
	if fl.fault.Hold != nil {
		for _, ready := range []<-chan struct{}{fl.fault.Hold, fl.before} {
			if ready == nil {
				continue
			}
			select {
			case <-ready:
			case <-f.ctx.Done():
				return context.Cause(f.ctx)
			}
		}
	}
	return timectx.Sleep(f.ctx, f.clock, fl.fault.Delay)
}

// reply is the result of a call.
type reply[T any] struct {
	value T
	err   error
}

// do makes one call, applying its fault.
func do[T any](ctx context.Context, f *faulty, call storeCall, send func(context.Context) (T, error)) (T, error) {
	var none T
	if ctx.Err() != nil {
		return send(ctx)
	}
	fl, faulted := f.begin(call)
	if !faulted {
		return send(ctx)
	}
	if fl.fault.Fail != nil {
		return none, fmt.Errorf("%s: %w", fl.call, fl.fault.Fail)
	}
	replies := make(chan reply[T], 1)
	if !f.start(func() { deliverAndReply(ctx, f, fl, send, replies) }) {
		fl.landed()
		return send(ctx)
	}
	if fl.fault.Early && fl.fault.Answer != nil {
		return none, fmt.Errorf("%s: %w", fl.call, fl.fault.Answer)
	}
	select {
	case r := <-replies:
		return r.value, r.err
	case <-ctx.Done():
		return none, noReply(fl.call, outcome.Cause(ctx))
	case <-f.ctx.Done():
		return none, noReply(fl.call, dcs.ErrClosed)
	}
}

// deliverAndReply delivers the request to the store and returns its reply.
func deliverAndReply[T any](ctx context.Context, f *faulty, fl *flight, send func(context.Context) (T, error), replies chan<- reply[T]) {
	r, arrived := arrive(ctx, f, fl, send)
	if !arrived {
		return
	}
	if fl.fault.Done != nil {
		fl.fault.Done()
	}
	if fl.fault.Swallow {
		return
	}
	if fl.fault.Answer != nil {
		r = reply[T]{err: fmt.Errorf("%s: %w", fl.call, fl.fault.Answer)}
	}
	if timectx.Sleep(f.ctx, f.clock, fl.fault.ReplyDelay) == nil {
		replies <- r
	}
}

// arrive applies the request to the store, unless it is lost.
func arrive[T any](ctx context.Context, f *faulty, fl *flight, send func(context.Context) (T, error)) (r reply[T], arrived bool) {
	defer fl.landed()
	if f.travel(fl) != nil {
		return r, false
	}
	// The caller can no longer cancel the request.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(f.ctx, cancel)()
	r.value, r.err = send(ctx)
	if fl.fault.Twice {
		_, _ = send(ctx)
	}
	return r, true
}

// noReply returns the error for a caller that stopped waiting for a reply.
func noReply(c storeCall, cause error) error {
	switch {
	case !c.Writes():
		return fmt.Errorf("%s: no reply: %w", c, cause)
	case errors.Is(cause, dcs.ErrClosed):
		return fmt.Errorf("%s: no reply before the store was closed: %w", c, dcs.ErrAmbiguous)
	default:
		return fmt.Errorf("%s: no reply: %w: %w", c, dcs.ErrAmbiguous, cause)
	}
}

func (f *faulty) Get(ctx context.Context, key string) (dcs.KV, error) {
	return do(ctx, f, storeCall{Kind: kindGet, Key: key}, func(ctx context.Context) (dcs.KV, error) {
		return f.inner.Get(ctx, key)
	})
}

func (f *faulty) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	return do(ctx, f, storeCall{Kind: kindList, Key: prefix}, func(ctx context.Context) ([]dcs.KV, error) {
		return f.inner.List(ctx, prefix)
	})
}

func (f *faulty) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	// The request may arrive after the caller has reused its buffers.
	txn = clone(txn)
	return do(ctx, f, storeCall{Kind: kindCommit, Key: outcome.Keys(txn), Txn: txn}, func(ctx context.Context) (dcs.Revision, error) {
		return f.inner.Commit(ctx, txn)
	})
}

func (f *faulty) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	session, err := do(ctx, f, storeCall{Kind: kindNewSession}, func(ctx context.Context) (dcs.Session, error) {
		return f.inner.NewSession(ctx, ttl)
	})
	if err != nil {
		return nil, err
	}
	return &faultySession{Session: session, store: f}, nil
}

func (f *faulty) Close() error {
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.cancel()
	f.flights.Wait()
	return f.inner.Close()
}

type faultySession struct {
	dcs.Session
	store *faulty
}

func (s *faultySession) Renew(ctx context.Context) error {
	return s.do(ctx, kindRenew, s.Session.Renew)
}

func (s *faultySession) Close(ctx context.Context) error {
	return s.do(ctx, kindCloseSession, s.Session.Close)
}

func (s *faultySession) do(ctx context.Context, kind callKind, send func(context.Context) error) error {
	_, err := do(ctx, s.store, storeCall{Kind: kind, Session: s.ID()}, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, send(ctx)
	})
	return err
}

// Watch relays the underlying watch, applying a fault to each update.
func (f *faulty) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	w := &faultyWatch{store: f, prefix: prefix, out: make(chan dcs.Update, 1)}
	started := f.start(func() {
		defer close(w.out)
		defer w.drain()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(f.ctx, cancel)()
		w.run(ctx)
	})
	if !started {
		close(w.out)
	}
	return w.out
}

// faultyWatch is one watch. Only its goroutine sends, and it replaces an unread update.
type faultyWatch struct {
	store  *faulty
	prefix string
	out    chan dcs.Update
}

func (w *faultyWatch) run(ctx context.Context) {
	if fl, faulted := w.store.begin(storeCall{Kind: kindWatch, Key: w.prefix}); faulted {
		if fl.fault.Fail != nil {
			w.deliver(dcs.Update{Err: fmt.Errorf("%s: %w", fl.call, fl.fault.Fail)})
		}
		if !w.reach(ctx, fl) {
			<-ctx.Done()
			return
		}
	}
	for u := range w.store.inner.Watch(ctx, w.prefix) {
		w.relay(ctx, u)
	}
}

// reach waits until the delayed call fl arrives, and reports whether it did.
func (w *faultyWatch) reach(ctx context.Context, fl *flight) bool {
	arrived := make(chan error, 1)
	travel := func() {
		defer fl.landed()
		arrived <- w.store.travel(fl)
	}
	if !w.store.start(travel) {
		fl.landed()
		return false
	}
	select {
	case err := <-arrived:
		return err == nil
	case <-ctx.Done():
		return false
	}
}

func (w *faultyWatch) relay(ctx context.Context, u dcs.Update) {
	fl, faulted := w.store.begin(storeCall{Kind: kindUpdate, Key: w.prefix})
	if !faulted {
		w.deliver(u)
		return
	}
	if !w.reach(ctx, fl) || fl.fault.Swallow {
		return
	}
	if fl.fault.Done != nil {
		fl.fault.Done()
	}
	for _, err := range []error{fl.fault.Fail, fl.fault.Answer} {
		if err != nil {
			u = dcs.Update{Err: fmt.Errorf("watch %s: %w", w.prefix, err)}
		}
	}
	if timectx.Sleep(ctx, w.store.clock, fl.fault.ReplyDelay) == nil {
		w.deliver(u)
	}
}

func (w *faultyWatch) deliver(u dcs.Update) {
	w.drain()
	w.out <- u
}

func (w *faultyWatch) drain() {
	select {
	case <-w.out:
	default:
	}
}

// clone returns a deep copy of a transaction.
func clone(txn dcs.Txn) dcs.Txn {
	copied := dcs.Txn{If: append([]dcs.Guard(nil), txn.If...), Then: append([]dcs.Op(nil), txn.Then...)}
	for i, op := range copied.Then {
		copied.Then[i].Value = append([]byte(nil), op.Value...)
	}
	return copied
}
