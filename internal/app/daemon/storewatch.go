package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	storePollInterval = time.Second
	storeLogInterval  = time.Minute
)

// storeWatch logs a message when a store outage begins, once a minute during the outage, and when
// the outage ends.
type storeWatch struct {
	logger   *slog.Logger
	since    time.Time // zero while the store is available
	loggedAt time.Time
	kind     outageMessages
}

// outageMessages holds the log messages for the start, continuation and end of one kind of outage.
type outageMessages struct{ begins, lasts, ends string }

var (
	storeUnreachable = outageMessages{"could not reach the store; retrying", "store is still unreachable; retrying", "store is available again"}
	storeDenied      = outageMessages{"store denied access to this node; retrying", "store still denies access to this node; retrying", "store is available again"}
	stateUnsaved     = outageMessages{"could not save the node's state; retrying", "still cannot save the node's state; retrying", "saving the node's state works again"}
)

// storeStatus returns the status that a node would report after the given store error.
func storeStatus(err error) ha.NodeStatus {
	if errors.Is(err, dcs.ErrDenied) {
		return ha.NodeStatus{StoreDenied: err.Error()}
	}
	return ha.NodeStatus{StoreErr: err.Error()}
}

// check logs the node's current store error if a message is due.
func (w *storeWatch) check(ctx context.Context, now time.Time, status ha.NodeStatus) {
	problem := cmp.Or(status.StoreErr, status.StoreDenied)
	kind := storeUnreachable
	if status.Unsaved {
		kind = stateUnsaved
	} else if problem == status.StoreDenied {
		kind = storeDenied
	}
	switch {
	case problem == "" && w.since.IsZero():
	case problem == "":
		w.logger.InfoContext(ctx, w.kind.ends, "after", now.Sub(w.since).Round(time.Second).String()) //nolint:sloglint // a constant from outageMessages
		w.since = time.Time{}
	case w.since.IsZero():
		w.since = now
		w.loggedAt = now
		w.kind = kind
		w.logger.ErrorContext(ctx, kind.begins, "error", problem) //nolint:sloglint // a constant from outageMessages
	case now.Sub(w.loggedAt) >= storeLogInterval || kind != w.kind:
		w.loggedAt = now
		w.kind = kind
		w.logger.ErrorContext(ctx, kind.lasts, "since", now.Sub(w.since).Round(time.Second).String(), "error", problem) //nolint:sloglint // a constant from outageMessages
	}
}

// run polls the node's status until ctx is canceled. It ignores the status until the node has tried
// to read the store. It also saves the nodes' addresses, in preparation for an outage.
func (w *storeWatch) run(ctx context.Context, node interface{ Status() ha.NodeStatus }, addresses *clusterview.AddressBook) {
	for timectx.AwaitTick(ctx, storePollInterval) == nil {
		status := node.Status()
		if !status.At.IsZero() {
			w.check(ctx, time.Now(), status)
		}
		if status.Records == nil {
			continue
		}
		if err := addresses.Update(*status.Records); err != nil {
			w.logger.DebugContext(ctx, "could not save the addresses of the nodes", "error", err)
		}
	}
}
