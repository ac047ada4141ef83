package zk

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/pace"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// watchTimeout limits each read of a watch. After that, the watch reports a disconnection.
	watchTimeout = 5 * time.Second
	// Bounds of the exponential backoff between reconnection attempts.
	minWatchWait = 50 * time.Millisecond
	maxWatchWait = time.Second
)

// watch is an open watch. Its goroutine lists the keys, lists them again after each change, and
// starts over after a disconnection.
type watch struct {
	store  *Store
	prefix string
	// out buffers one update. Only the watch goroutine sends, and it replaces an unread update, so
	// it never blocks.
	out  chan dcs.Update
	last []dcs.KV // last delivered state on this connection, without values
	seen bool     // last is valid
	lost bool     // a disconnection has been reported to the reader
}

// Watch implements dcs.Store.
func (s *Store) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	w := &watch{store: s, prefix: prefix, out: make(chan dcs.Update, 1)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		close(w.out)
		return w.out
	}
	s.work.Go(func() {
		defer close(w.out)
		defer w.drain()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(s.ctx, cancel)()
		w.run(ctx)
	})
	return w.out
}

func (w *watch) run(ctx context.Context) {
	if err := dcs.ValidatePrefix(w.prefix); err != nil {
		w.deliver(dcs.Update{Err: err})
		<-ctx.Done()
		return
	}
	wait := minWatchWait
	for {
		opened, err := w.follow(ctx)
		if ctx.Err() != nil {
			return
		}
		w.reportLoss(err)
		if opened {
			wait = minWatchWait
		}
		if timectx.Sleep(ctx, w.store.cfg.Clock, wait) != nil {
			return
		}
		wait = min(2*wait, maxWatchWait)
	}
}

// follow delivers the current state and then every change until the connection is lost. It reports
// whether it delivered an initial state.
func (w *watch) follow(ctx context.Context) (opened bool, err error) {
	var l *link
	err = w.withTimeout(ctx, func(ctx context.Context) (err error) {
		l, err = w.store.upToDate(ctx)
		return err
	})
	if err != nil {
		return false, err
	}
	changed := make(chan struct{}, 1)
	defer l.mirror.follow(changed)()
	for {
		var kvs []dcs.KV
		err := w.withTimeout(ctx, func(ctx context.Context) (err error) {
			kvs, err = list(ctx, l.mirror, w.store.tree, w.prefix)
			return err
		})
		if err != nil {
			return opened, err
		}
		opened = true
		w.deliverState(kvs)
		if interval := pace.Interval(len(kvs)); interval > 0 {
			if err := timectx.Sleep(ctx, w.store.cfg.Clock, interval); err != nil {
				return opened, err
			}
		}
		select {
		case <-changed:
		case <-l.ctx.Done():
			return opened, l.reason()
		case <-ctx.Done():
			return opened, ctx.Err()
		}
	}
}

// withTimeout runs do with watchTimeout.
func (w *watch) withTimeout(ctx context.Context, do func(context.Context) error) error {
	ctx, cancel := timectx.With(ctx, w.store.cfg.Clock, watchTimeout, "reading a watched prefix")
	defer cancel()
	err := do(ctx)
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w (%s)", context.Cause(ctx), err.Error())
	}
	return err
}

// deliverState delivers kvs if it differs from the last delivered state.
func (w *watch) deliverState(kvs []dcs.KV) {
	if w.seen && slices.EqualFunc(w.last, kvs, sameWrite) {
		return
	}
	w.seen = true
	w.last = slices.Clone(kvs)
	for i := range w.last {
		w.last[i].Value = nil
	}
	if w.lost {
		w.lost = false
		w.store.cfg.Logger.Info("store watch reconnected", "prefix", w.prefix)
	}
	w.deliver(dcs.Update{KVs: kvs})
}

func sameWrite(a, b dcs.KV) bool { return a.Key == b.Key && a.Revision == b.Revision }

// reportLoss reports each disconnection to the reader once.
func (w *watch) reportLoss(err error) {
	if w.lost {
		return
	}
	w.lost = true
	w.seen = false
	err = fmt.Errorf("watch %s: %w: %s", w.prefix, dcs.ErrUnavailable, err.Error())
	w.store.cfg.Logger.Warn("store watch disconnected", "prefix", w.prefix, "error", err)
	w.deliver(dcs.Update{Err: err})
}

func (w *watch) deliver(u dcs.Update) {
	w.drain()
	w.out <- u
}

func (w *watch) drain() {
	select {
	case <-w.out:
	default:
	}
}
