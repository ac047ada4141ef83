package etcd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/pace"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// openTimeout limits the initial list and the opening of the stream. After that, the watch
	// reports a disconnection.
	openTimeout = 5 * time.Second
	// Bounds of the exponential backoff between reconnection attempts.
	minWatchWait = 50 * time.Millisecond
	maxWatchWait = time.Second
)

// errMemberSwitched cancels the stream of a watch whose member may be unresponsive.
var errMemberSwitched = errors.New("switched to another etcd member")

// restartWatches moves all watches to the current member. Keepalive pings would detect an
// unresponsive member much later.
func (s *Store) restartWatches() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, end := range s.streams {
		end(errMemberSwitched)
	}
}

// registerStream records the function that cancels a watch's stream. The caller removes the record
// by calling the returned function.
func (s *Store) registerStream(w *watch, end context.CancelCauseFunc) (forget func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.streams[w] = end
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.streams, w)
	}
}

// watch is an open watch. Its goroutine lists the keys, streams the subsequent changes, and starts
// over if the stream fails.
type watch struct {
	store  *Store
	prefix string

	mu sync.Mutex // guards the fields below and sends on out; never held while blocking
	// out buffers one update. A new update replaces an unread one, so sending never blocks.
	out      chan dcs.Update
	ended    bool              // out is closed
	lost     bool              // a disconnection has been reported to the reader
	state    map[string]dcs.KV // nil while no stream is active
	revision int64             // store revision up to which state is complete
	// postponed is the timer that will deliver the latest changes of a large state, or nil.
	postponed *clock.Timer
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
	s.watches.Go(func() {
		defer w.end()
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
		if err != nil {
			w.reportLoss(err)
		}
		if opened {
			wait = minWatchWait
		}
		if timectx.Sleep(ctx, w.store.clock, wait) != nil {
			return
		}
		wait = min(2*wait, maxWatchWait)
	}
}

// follow delivers the current state and then every change until the stream ends. It reports whether
// the stream was established. A nil error means that the watch must list again without reporting a
// disconnection, because the revisions were compacted or the store switched members.
func (w *watch) follow(ctx context.Context) (opened bool, err error) {
	listCtx, cancel := timectx.With(ctx, w.store.clock, openTimeout, "listing a watched prefix")
	kvs, revision, err := w.store.list(listCtx, w.prefix)
	cancel()
	if err != nil {
		return false, fmt.Errorf("watch %s: %w: %s", w.prefix, dcs.ErrUnavailable, err.Error())
	}
	w.begin(kvs, revision)
	defer w.unfollow()

	ctx, end := context.WithCancelCause(w.store.route.with(ctx))
	defer end(nil) // closes the stream
	defer w.store.registerStream(w, end)()
	slow := fmt.Errorf("watch %s: stream was not opened within %s: %w: %w", w.prefix, openTimeout, dcs.ErrUnavailable, context.DeadlineExceeded)
	overdue := w.store.clock.AfterFunc(openTimeout, func() { end(slow) })
	defer overdue.Stop()
	stream, err := w.open(ctx, revision+1)
	for err == nil {
		var response *pb.WatchResponse
		response, err = stream.Recv()
		switch {
		case err != nil:
		case response.Canceled:
			return opened, w.canceled(response)
		default:
			opened = true
			overdue.Stop()
			w.apply(response.Events)
		}
	}
	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errMemberSwitched):
		return opened, nil
	case cause != nil:
		return opened, cause
	}
	return opened, fmt.Errorf("watch %s: %w: %s", w.prefix, dcs.ErrUnavailable, rpctypes.ErrorDesc(err))
}

// open requests the changes starting at the given revision. It asks etcd to close the stream if the
// member loses its leader, because an isolated member would otherwise keep the stream open without
// ever sending events.
func (w *watch) open(ctx context.Context, revision int64) (pb.Watch_WatchClient, error) {
	token, err := w.store.login.get(ctx)
	if err != nil {
		return nil, err
	}
	stream, err := w.store.watch.Watch(clientv3.WithRequireLeader(token.attach(ctx)))
	if err != nil {
		return nil, err
	}
	err = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{
		CreateRequest: &pb.WatchCreateRequest{
			Key:           []byte(w.prefix),
			RangeEnd:      []byte(clientv3.GetPrefixRangeEnd(w.prefix)),
			StartRevision: revision,
		},
	}})
	if err == io.EOF { //nolint:errorlint // gRPC returns EOF unwrapped, and Recv reports the actual error.
		err = nil
	}
	return stream, err
}

// canceled returns the error for a watch that the server canceled, or nil if the reason was
// compaction.
func (w *watch) canceled(response *pb.WatchResponse) error {
	if response.CompactRevision != 0 {
		return nil
	}
	return fmt.Errorf("watch %s was canceled by the server: %w: %s", w.prefix, dcs.ErrUnavailable, response.CancelReason)
}

// begin initializes the state from a list at the given revision and delivers it.
func (w *watch) begin(kvs []dcs.KV, revision int64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state = make(map[string]dcs.KV, len(kvs))
	w.revision = revision
	for _, kv := range kvs {
		w.state[kv.Key] = kv
	}
	w.deliverState(time.Time{})
}

// apply applies events to the state, and delivers it if there were any.
func (w *watch) apply(events []*mvccpb.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, event := range events {
		w.revision = max(w.revision, event.Kv.ModRevision)
		if event.Type == mvccpb.Event_DELETE {
			delete(w.state, string(event.Kv.Key))
		} else {
			w.state[string(event.Kv.Key)] = fromEtcd(event.Kv)
		}
	}
	if len(events) == 0 || w.postponed != nil {
		return
	}
	if interval := pace.Interval(len(w.state)); interval > 0 {
		w.postponed = w.store.clock.AfterFunc(interval, w.deliverPostponed)
		return
	}
	w.deliverState(time.Time{})
}

// deliverPostponed delivers the changes that have accumulated since apply started the timer.
func (w *watch) deliverPostponed() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.postponed != nil { // The stream may have ended while the timer fired.
		w.postponed = nil
		w.deliverState(time.Time{})
	}
}

// unfollow discards the state when the stream ends.
func (w *watch) unfollow() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.state = nil
	if w.postponed != nil {
		w.postponed.Stop()
		w.postponed = nil
	}
}

// end closes the channel.
func (w *watch) end() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.drain()
	w.ended = true
	close(w.out)
}

// deliverState delivers the current state, with asOf as its dcs.Update.AsOf. The caller must hold
// mu.
func (w *watch) deliverState(asOf time.Time) {
	kvs := slices.Grow([]dcs.KV(nil), len(w.state))
	for _, kv := range w.state {
		kv.Value = slices.Clone(kv.Value)
		kvs = append(kvs, kv)
	}
	slices.SortFunc(kvs, func(a, b dcs.KV) int { return strings.Compare(a.Key, b.Key) })
	if w.lost {
		w.lost = false
		w.store.logger.Info("store watch reconnected", "prefix", w.prefix)
	}
	w.deliver(dcs.Update{KVs: kvs, AsOf: asOf})
}

// reportLoss reports each disconnection to the reader once.
func (w *watch) reportLoss(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.lost {
		return
	}
	w.lost = true
	w.store.logger.Warn("store watch disconnected", "prefix", w.prefix, "error", err)
	w.deliver(dcs.Update{Err: err})
}

// deliver sends an update. The caller must hold mu.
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
