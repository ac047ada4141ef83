package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// maxAttempts limits how often a transaction is sent without getting a response, and how often it
// is planned again after a conflict with another client.
const maxAttempts = 5

// write describes one change to the records.
type write struct {
	what string
	// plan builds the transaction from freshly read records. The transaction must be guarded by the
	// revisions of the records that it replaces, so that it is applied at most once however often
	// it is sent. A transaction without operations means that no change is needed.
	plan func(now stored.Cluster) (dcs.Txn, error)
	// applied reports whether the records show the write or its consequences. If this field is nil,
	// the write counts as applied when the plan function returns a transaction without operations.
	applied func(now stored.Cluster) bool
	// lost reports whether the current records prove that the write was never applied. It applies
	// to records that do not show the write. The before argument holds the records that the
	// transaction was built from. If this field is nil, no such proof is possible.
	lost func(before, now stored.Cluster) bool
	// previewed is true if the transaction is based on a preview that the operator saw. Such a
	// transaction is never rebuilt after a conflict; dcs.ErrConflict means that the records have
	// changed since the preview.
	previewed bool
}

// commit performs a write. It returns nil if the write was applied, and dcs.ErrAmbiguous if it may
// have been or still may be. After any other error, the write was not applied and never will be.
func (o *Operator) commit(ctx context.Context, w write) error {
	var ambiguous error // the error of an earlier transaction that may have been applied
	for try := 1; ; try++ {
		before, err := o.read(ctx)
		if err != nil {
			return preferAmbiguous(ambiguous, fmt.Errorf("%s: %w", w.what, err))
		}
		txn, err := w.plan(before)
		if err != nil || len(txn.Then) == 0 {
			return preferAmbiguous(ambiguous, err)
		}
		unanswered, err := o.send(ctx, w.what, txn)
		refused := errors.Is(err, dcs.ErrConflict) // a delayed duplicate cannot be applied either
		if err == nil || unanswered == nil && !refused {
			return err
		}
		if unanswered != nil {
			now, readErr := o.read(context.WithoutCancel(ctx))
			switch {
			case readErr != nil:
				return preferAmbiguous(unanswered, readErr)
			case w.isApplied(now):
				return nil
			case !refused:
				return unanswered
			case w.applied == nil:
				ambiguous = unanswered
			case w.lost == nil || !w.lost(before, now):
				return fmt.Errorf("%w; another client has changed the records since", unanswered)
			}
		}
		if w.previewed || try == maxAttempts {
			return preferAmbiguous(ambiguous, err)
		}
	}
}

func (w write) isApplied(now stored.Cluster) bool {
	if w.applied != nil {
		return w.applied(now)
	}
	txn, err := w.plan(now)
	return err == nil && len(txn.Then) == 0
}

// send retries a transaction until it gets a response, at most maxAttempts times. If an attempt got
// no response, its error is returned in the unanswered result.
func (o *Operator) send(ctx context.Context, what string, txn dcs.Txn) (unanswered, err error) {
	for try := 1; ; try++ {
		err := o.sendOnce(ctx, what, txn)
		switch {
		case err == nil, errors.Is(err, dcs.ErrConflict):
			return unanswered, err
		case errors.Is(err, dcs.ErrAmbiguous):
			unanswered = err
		case unanswered == nil:
			return nil, err
		}
		if try == maxAttempts || timectx.Sleep(ctx, o.cfg.Clock, o.cfg.Timing.Request/4) != nil {
			return unanswered, unanswered
		}
	}
}

// sendOnce makes one attempt. Any error that does not prove that nothing was written is converted
// to dcs.ErrAmbiguous.
func (o *Operator) sendOnce(ctx context.Context, what string, txn dcs.Txn) error {
	ctx, cancel := o.request(ctx, what)
	defer cancel()
	_, err := o.cfg.Store.Commit(ctx, txn)
	switch {
	case err == nil:
		return nil
	case dcs.SurelyNotDone(err), errors.Is(err, dcs.ErrAmbiguous):
		return fmt.Errorf("%s: %w", what, err)
	}
	return fmt.Errorf("%s: %w: %w", what, dcs.ErrAmbiguous, err)
}

// preferAmbiguous returns err, unless an earlier attempt had an unknown outcome. In that case the
// result matches only the earlier error, so that callers cannot mistake it for a definite failure.
func preferAmbiguous(ambiguous, err error) error {
	if ambiguous == nil || err == nil {
		return err
	}
	return fmt.Errorf("%w; retry failed: %v", ambiguous, err) //nolint:errorlint // %v, so that errors.Is does not match err
}
