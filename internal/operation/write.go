package operation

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

// Write describes one change to the records.
type Write struct {
	What string
	// Plan builds the transaction from freshly read records. The transaction must be guarded by the
	// revisions of the records that it replaces, so that it is applied at most once however often
	// it is sent. A transaction without operations means that no change is needed.
	Plan func(now stored.Cluster) (dcs.Txn, error)
	// Applied reports whether the records show the write or its consequences. If this field is nil,
	// the write counts as applied when Plan returns a transaction without operations.
	Applied func(now stored.Cluster) bool
	// Lost reports whether the current records prove that the write was never applied. It applies
	// to records that do not show the write. The before argument holds the records that the
	// transaction was built from. If this field is nil, no such proof is possible.
	Lost func(before, now stored.Cluster) bool
	// Previewed is true if the transaction is based on a preview that the operator saw. Such a
	// transaction is never rebuilt after a conflict; dcs.ErrConflict means that the records have
	// changed since the preview.
	Previewed bool
}

// Commit performs a write. It returns nil if the write was applied, and dcs.ErrAmbiguous if it may
// have been or still may be. After any other error, the write was not applied and never will be.
func (c *Client) Commit(ctx context.Context, w Write) error {
	var ambiguous error // the error of an earlier transaction that may have been applied
	for try := 1; ; try++ {
		before, err := c.Read(ctx)
		if err != nil {
			return preferAmbiguous(ambiguous, fmt.Errorf("%s: %w", w.What, err))
		}
		txn, err := w.Plan(before)
		if err != nil || len(txn.Then) == 0 {
			return preferAmbiguous(ambiguous, err)
		}
		unanswered, err := c.send(ctx, w.What, txn)
		refused := errors.Is(err, dcs.ErrConflict) // a delayed duplicate cannot be applied either
		if err == nil || unanswered == nil && !refused {
			return err
		}
		if unanswered != nil {
			now, readErr := c.Read(context.WithoutCancel(ctx))
			switch {
			case readErr != nil:
				return preferAmbiguous(unanswered, readErr)
			case w.isApplied(now):
				return nil
			case !refused:
				return unanswered
			case w.Applied == nil:
				ambiguous = unanswered
			case w.Lost == nil || !w.Lost(before, now):
				return fmt.Errorf("%w; another client has changed the records since", unanswered)
			}
		}
		if w.Previewed || try == maxAttempts {
			return preferAmbiguous(ambiguous, err)
		}
	}
}

func (w Write) isApplied(now stored.Cluster) bool {
	if w.Applied != nil {
		return w.Applied(now)
	}
	txn, err := w.Plan(now)
	return err == nil && len(txn.Then) == 0
}

// send retries a transaction until it gets a response, at most maxAttempts times. If an attempt got
// no response, its error is returned in the unanswered result.
func (c *Client) send(ctx context.Context, what string, txn dcs.Txn) (unanswered, err error) {
	for try := 1; ; try++ {
		err := c.SendOnce(ctx, what, txn)
		switch {
		case err == nil, errors.Is(err, dcs.ErrConflict):
			return unanswered, err
		case errors.Is(err, dcs.ErrAmbiguous):
			unanswered = err
		case unanswered == nil:
			return nil, err
		}
		if try == maxAttempts || timectx.Sleep(ctx, c.cfg.Clock, c.cfg.Timing.Request/4) != nil {
			return unanswered, unanswered
		}
	}
}

// SendOnce makes one attempt. Any error that does not prove that nothing was written is converted
// to dcs.ErrAmbiguous.
func (c *Client) SendOnce(ctx context.Context, what string, txn dcs.Txn) error {
	ctx, cancel := c.request(ctx, what)
	defer cancel()
	_, err := c.cfg.Store.Commit(ctx, txn)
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
