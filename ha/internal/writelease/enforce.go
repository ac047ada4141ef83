package writelease

import (
	"context"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// Server is the primary on which Enforce acts. Suspend and Resume are called only if the lease of
// the leader lock has been waived.
type Server struct {
	Stop    func(cause error) error
	Suspend func(ctx context.Context) error
	Resume  func(ctx context.Context) error
	// Disable precedes Stop after Abandon. The processes of a hung server may not exit, so it must keep
	// them from serving clients in another way.
	Disable func()
}

// Enforce keeps the server from serving without a valid write lease, independently of the node's
// loop. It returns after it has stopped the server, or as soon as Leave is called.
//
// While the lock's lease is waived (see Waive), the write lease depends on the members' promises
// not to vote. If those promises expire, the other nodes may elect a new primary, but they may just
// as well be unable to reach each other. The server is therefore suspended instead of stopped. It
// resumes when new promises or a confirmed write to the store prove that it has not been replaced,
// and is stopped if no such proof arrives within one TTL.
func (w *Lease) Enforce(ctx context.Context, server Server) error {
	checkInterval := max(w.timing.Margin/2, 1)
	for {
		left, err := w.Lasts()
		w.mu.Lock()
		valid := w.valid()
		suspended := w.suspended
		abandoned := w.abandoned
		w.mu.Unlock()
		switch {
		case w.HasLeft():
			return nil
		case left <= 0:
			w.Notify() // the guard's deadline may be later
			if abandoned {
				server.Disable()
			}
			return server.Stop(err)
		case valid <= 0 && !suspended:
			w.suspend(ctx, server, left)
			continue
		case valid > 0 && suspended:
			w.resume(ctx, server, valid)
			continue
		}
		// Promises are measured by both the monotonic clock and the wall clock, but a timer follows
		// only one of them.
		if w.Waived() {
			left = min(left, w.brief/2)
		} else if w.LeaseLeft() <= 0 {
			left = min(left, checkInterval)
		}
		timer := timectx.AfterFunc(w.clocks.Clock, left, "write lease expiry", func() { signal(w.wake) })
		<-w.wake
		timer.Stop()
	}
}

// suspend pauses the server. If that does not succeed within the given time limit, it ends the
// write lease.
func (w *Lease) suspend(ctx context.Context, server Server, limit time.Duration) {
	ctx, cancel := timectx.With(ctx, w.clocks.Clock, min(limit, w.brief/4), "suspending the server")
	defer cancel()
	err := server.Suspend(ctx)
	w.mu.Lock()
	if err != nil {
		w.end(fmt.Errorf("%w: %w", errPromisesExpired, err))
	} else {
		w.suspended = true
		w.suspendedAt = w.clocks.Now()
	}
	w.mu.Unlock()
	w.Notify()
}

// resume lets the suspended server continue. The valid argument is the time for which the write
// lease is known to last. After a failure the state of the server is unknown, so it is suspended
// again.
func (w *Lease) resume(ctx context.Context, server Server, valid time.Duration) {
	w.mu.Lock()
	since := w.suspendedAt
	w.suspended = false // from now on, Deadline returns the deadline of a running server
	w.mu.Unlock()
	bounded, cancel := timectx.With(ctx, w.clocks.Clock, min(valid, w.timing.Request), "resuming the server")
	defer cancel()
	err := server.Resume(bounded)
	if err == nil {
		return
	}
	w.suspend(ctx, server, w.brief)
	w.mu.Lock()
	w.suspendedAt = since
	if w.clocks.Since(since) >= w.timing.TTL {
		w.end(err)
	}
	w.mu.Unlock()
	<-bounded.Done() // do not retry at once
}

// Suspended reports whether the server is suspended, or is about to be.
func (w *Lease) Suspended() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.suspended || w.valid() <= 0
}
