package object

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/outcome"
	"github.com/pghad/pghad/internal/timectx"
)

// call is a single Store operation that is queued or in progress.
type call struct {
	ctx    context.Context
	op, on string // operation and target, for error messages
	writes bool
	polls  bool // the call is a read by a watch
	// apply reads or modifies the state. It must leave the state unchanged if it returns an error.
	// It may be called again with a newer state.
	apply func(*state) error

	// Guarded by Store.mu:
	sent      bool // the write was sent and may be applied
	abandoned bool // the caller is no longer waiting
	result    chan error
}

const (
	// abandonGrace is how long a request may continue after all of its callers stopped waiting.
	abandonGrace = time.Second
	// cacheMaxAge is the maximum age of a cached state that a write may be based on without reading
	// the object again.
	cacheMaxAge = 500 * time.Millisecond
)

// immediateRetries is the number of times a conflicting write is retried without backoff.
const immediateRetries = 3

// result executes the call c and returns the value that the find function computes from the state.
// The caller may stop waiting while that function is still running.
func result[T any](s *Store, c call, find func(*state) (T, error)) (T, error) {
	var found, none T
	c.apply = func(st *state) (err error) {
		found, err = find(st)
		return err
	}
	if err := s.do(&c); err != nil {
		return none, err
	}
	return found, nil
}

// do queues c for the next batch and waits for its result.
func (s *Store) do(c *call) error {
	if err := c.unsent(); err != nil {
		return err
	}
	c.result = make(chan error, 1)
	s.mu.Lock()
	if s.ctx.Err() != nil {
		s.mu.Unlock()
		return fmt.Errorf("%s %s: %w", c.op, c.on, dcs.ErrClosed)
	}
	w := s.workerOf(c)
	w.queue = append(w.queue, c)
	if !w.working {
		w.working = true
		s.wait.Go(func() { s.work(w) })
	}
	s.mu.Unlock()
	select {
	case err := <-c.result:
		return err
	case <-c.ctx.Done():
	case <-s.ctx.Done():
	}
	return s.abandon(c)
}

// unsent returns the error for a call whose context ended before the call was sent. It returns nil
// if the context is not done.
func (c *call) unsent() error {
	if c.writes {
		return outcome.NotSent(c.ctx, c.op, c.on)
	}
	return outcome.Read(c.ctx, c.op, c.on)
}

// abandon stops waiting for c and returns the error to report to its caller.
func (s *Store) abandon(c *call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case err := <-c.result:
		return err
	default:
	}
	c.abandoned = true
	w := s.workerOf(c)
	batchAwaited := slices.ContainsFunc(w.batch, func(c *call) bool { return !c.abandoned })
	if !batchAwaited && w.cancelBatch != nil {
		// Let the request run a little longer. Its response refreshes the cache and speeds up the
		// next call; without this, no call would ever complete against a slow store.
		s.cfg.Clock.AfterFunc(abandonGrace, w.cancelBatch)
		// A second timer would do nothing, but would make a simulation depend on which caller leaves first.
		w.cancelBatch = nil
	}
	switch {
	case c.sent:
		return fmt.Errorf("%s %s: %w: %w", c.op, c.on, dcs.ErrAmbiguous, errors.Join(outcome.Cause(c.ctx), s.ctx.Err()))
	case c.ctx.Err() != nil:
		return c.unsent()
	}
	return fmt.Errorf("%s %s: %w", c.op, c.on, dcs.ErrClosed)
}

// answer delivers the result of c, unless its caller has stopped waiting.
func (s *Store) answer(c *call, err error) {
	if err != nil {
		err = fmt.Errorf("%s %s: %w", c.op, c.on, err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !c.abandoned {
		c.result <- err
		c.abandoned = true
	}
}

// worker executes queued calls in batches. Reads and writes have separate workers, so that a read
// never waits for a write that keeps conflicting. The polls of the watches have a third one, because
// their timeout can be much longer than that of a read. All fields are guarded by Store.mu.
type worker struct {
	queue       []*call
	working     bool
	batch       []*call            // calls in progress
	cancelBatch context.CancelFunc // cancels the request for batch
	serve       func(context.Context, []*call)
}

func (s *Store) workerOf(c *call) *worker {
	switch {
	case c.writes:
		return &s.writer
	case c.polls:
		return &s.poller
	}
	return &s.reader
}

// work executes batches until the queue is empty.
func (s *Store) work(w *worker) {
	for {
		s.mu.Lock()
		w.batch = w.queue
		w.queue = nil
		if len(w.batch) == 0 || s.ctx.Err() != nil {
			w.batch = nil
			w.working = false
			s.mu.Unlock()
			return
		}
		ctx, cancel := context.WithCancel(s.ctx)
		w.cancelBatch = cancel
		batch := w.batch
		s.mu.Unlock()
		w.serve(ctx, batch)
		cancel()
	}
}

// serveReads answers a batch of read-only calls with a single request.
func (s *Store) serveReads(ctx context.Context, batch []*call) {
	now, err := s.read(ctx)
	if err != nil {
		s.fail(batch, err)
		return
	}
	for _, c := range batch {
		s.answer(c, c.apply(now.state))
	}
}

// serveWrites applies a batch of writes in as few requests as possible. Each retry also includes
// newly queued writes, because a renewal must not wait behind a write that keeps conflicting.
func (s *Store) serveWrites(ctx context.Context, batch []*call) { s.write(ctx, batch, true) }

func (s *Store) write(ctx context.Context, batch []*call, join bool) {
	base := s.cached()
	fresh := false
	if _, waits := s.cfg.Object.(Waiter); !waits && s.cfg.Clock.Since(base.at) > cacheMaxAge {
		base.state = nil // almost certainly outdated by now
	}
	var took time.Duration // duration of the last Replace
	var uncertain []*call  // calls whose earlier attempt was reported as rejected but may have been applied
	for attempt := 0; ; attempt++ {
		if join && s.join(&batch) {
			fresh = false // the state predates the newly added calls
		}
		if base.state == nil {
			var err error
			if base, err = s.read(ctx); err != nil {
				s.fail(batch, err)
				return
			}
			fresh = true
		}
		batch = s.stillWaiting(batch)
		if len(batch) == 0 {
			return
		}
		next := base.state.clone()
		changed := s.expire(next)
		results := make([]error, len(batch))
		failed := false
		for i, c := range batch {
			results[i] = c.apply(next)
			if errors.Is(results[i], dcs.ErrConflict) && slices.Contains(uncertain, c) {
				results[i] = fmt.Errorf("%w: %v", dcs.ErrAmbiguous, results[i]) //nolint:errorlint // the call may conflict with its own earlier attempt
			}
			changed = changed || results[i] == nil
			failed = failed || results[i] != nil
		}
		if failed && !fresh {
			base.state = nil // only fail a call against the current state
			continue
		}
		if !changed {
			s.answerAll(batch, results)
			return
		}
		mark := s.randomID()
		content, err := next.encode(s.cfg.Compress, mark)
		if err != nil || len(content) > s.cfg.MaxSize {
			s.tooLarge(ctx, batch, len(content), err)
			return
		}
		if !s.markSent(batch) { // a caller just stopped waiting and was told that nothing was sent
			continue
		}
		begun := s.cfg.Clock.Now()
		seq := s.nextSeq()
		version, err := s.cfg.Object.Replace(ctx, base.version, content)
		took = s.cfg.Clock.Since(begun)
		if err == nil {
			s.updateCache(snapshot{
				version: cmp.Or(version, unknownVersion),
				state:   next,
				at:      s.cfg.Clock.Now(),
				asOf:    begun,
				seq:     seq,
			})
			s.answerAll(batch, results)
			return
		}
		// Every conflict means that another client made progress, so a few clients need no backoff.
		// Repeated conflicts indicate many clients, which the jitter spreads out.
		if attempt >= immediateRetries && errors.Is(err, dcs.ErrConflict) {
			_ = timectx.Sleep(ctx, s.cfg.Clock, s.jitter(2*took))
		}
		now, status, err := s.resolveOutcome(ctx, base, mark, err)
		switch {
		case err != nil:
			s.failUnconfirmed(batch, results, err)
			return
		case status == outcomeApplied:
			s.answerAll(batch, results)
			return
		case status == outcomeUnknown:
			uncertain = append(uncertain, batch...)
		}
		s.markUnsent(batch)
		base = now
		fresh = true
	}
}

// resolveOutcome determines whether a Replace of the base state was applied although it returned an
// error. A conflict may have been caused by the write itself, if a proxy sent it twice. After an
// unknown outcome, the write may have been applied, or another client's write may have changed the
// version so that it no longer can be. If resolveOutcome returns an error, the write was either
// rejected or may still be applied.
func (s *Store) resolveOutcome(ctx context.Context, base snapshot, mark string, failure error) (now snapshot, status writeOutcome, err error) {
	conflict := errors.Is(failure, dcs.ErrConflict)
	if !conflict && (dcs.SurelyNotDone(failure) || ctx.Err() != nil) {
		return snapshot{}, outcomeUnknown, failure
	}
	now, err = s.read(ctx)
	if err != nil {
		return snapshot{}, outcomeUnknown, fmt.Errorf("%w: %v; the follow-up read also failed: %v", dcs.ErrAmbiguous, failure, err) //nolint:errorlint // ErrAmbiguous must not wrap other sentinels
	}
	status = now.state.findWrite(mark, base.state.Writes)
	if conflict || status == outcomeApplied {
		return now, status, nil
	}
	// The write is conditional on the base version, so only a new version rules out a late arrival.
	mayStillApply := now.version == base.version
	if status == outcomeUnknown || mayStillApply {
		return snapshot{}, outcomeUnknown, failure
	}
	return now, status, nil
}

// read fetches the object and updates the cache.
func (s *Store) read(ctx context.Context) (snapshot, error) {
	begun := s.cfg.Clock.Now()
	seq := s.nextSeq()
	version, content, err := s.cfg.Object.Read(ctx)
	if err != nil {
		s.recordFailure()
		return snapshot{}, err
	}
	now, err := s.decodeResponse(version, content, seq)
	now.asOf = begun
	if err == nil {
		s.updateCache(now)
	}
	return now, err
}

// nextSeq returns the sequence number for a new request.
func (s *Store) nextSeq() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastSeq++
	return s.lastSeq
}

// decodeResponse decodes object content that was just received.
func (s *Store) decodeResponse(version Version, content []byte, seq uint64) (snapshot, error) {
	now := snapshot{version: version, state: s.cached().state, at: s.cfg.Clock.Now(), seq: seq}
	if now.state != nil && s.cached().version == version {
		return now, nil
	}
	var err error
	if now.state, err = decode(content); err != nil {
		return snapshot{}, fmt.Errorf("%w: could not decode %s: %w; restore its previous content, or delete it so that the nodes rebuild it from their local state", dcs.ErrUnavailable, s.cfg.Name, err)
	}
	return now, nil
}

// stillWaiting returns the calls whose callers have not stopped waiting.
func (s *Store) stillWaiting(batch []*call) []*call {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(batch), func(c *call) bool { return c.abandoned })
}

// join moves queued writes into the current batch and reports whether there were any. If all
// callers of the batch have stopped waiting, the batch's request is about to be canceled, so the
// queued writes are left for the next batch.
func (s *Store) join(batch *[]*call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := &s.writer
	if len(w.queue) == 0 || !slices.ContainsFunc(*batch, func(c *call) bool { return !c.abandoned }) {
		return false
	}
	*batch = append(slices.Clone(*batch), w.queue...)
	w.batch = *batch
	w.queue = nil
	return true
}

func (s *Store) answerAll(batch []*call, results []error) {
	for i, c := range batch {
		s.answer(c, results[i])
	}
}

// fail returns err to calls that were never sent.
func (s *Store) fail(batch []*call, err error) {
	switch {
	case s.ctx.Err() != nil:
		err = dcs.ErrClosed
	case errors.Is(err, dcs.ErrAmbiguous):
		err = fmt.Errorf("%w: %v", dcs.ErrUnavailable, err) //nolint:errorlint // a failed read has no unknown outcome
	}
	for _, c := range batch {
		switch {
		case c.writes && !dcs.SurelyNotDone(err):
			s.answer(c, fmt.Errorf("%w: %w", dcs.ErrUnavailable, err))
		default:
			s.answer(c, err)
		}
	}
}

// failUnconfirmed fails the calls of a Replace that returned an error but may have been applied.
func (s *Store) failUnconfirmed(batch []*call, results []error, err error) {
	unknown := err
	if !dcs.SurelyNotDone(err) && !errors.Is(err, dcs.ErrAmbiguous) {
		unknown = fmt.Errorf("%w: %w", dcs.ErrAmbiguous, err)
	}
	for i, c := range batch {
		if results[i] == nil {
			s.answer(c, unknown)
			continue
		}
		// This call wrote nothing, but its error was based on a state that the store has not
		// confirmed.
		s.answer(c, fmt.Errorf("%w: the store did not confirm the result (%s)", dcs.ErrUnavailable, results[i].Error()))
	}
}

// tooLarge retries the calls of an oversized batch one at a time. It rejects a single call that
// exceeds the limit.
func (s *Store) tooLarge(ctx context.Context, batch []*call, size int, err error) {
	if len(batch) > 1 {
		for _, c := range batch {
			s.write(ctx, []*call{c}, false)
		}
		return
	}
	if err == nil {
		err = fmt.Errorf("%s would grow to %d bytes, exceeding the limit of %d", s.cfg.Name, size, s.cfg.MaxSize)
	}
	s.answer(batch[0], fmt.Errorf("%w: %w", dcs.ErrInvalid, err))
}

// markSent records that the calls may be applied from now on. If any caller has stopped waiting, it
// records nothing and returns false.
func (s *Store) markSent(batch []*call) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.ContainsFunc(batch, func(c *call) bool { return c.abandoned }) {
		return false
	}
	for _, c := range batch {
		c.sent = true
	}
	return true
}

// markUnsent records that the calls were definitely not applied.
func (s *Store) markUnsent(batch []*call) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range batch {
		c.sent = false
	}
}
