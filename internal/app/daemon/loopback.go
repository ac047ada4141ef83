package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/stores"
)

// loopbackCheckInterval is the interval between checks for membership changes.
const loopbackCheckInterval = time.Second

// loopbackWatch repeats preflight.CheckLoopback while this node advertises a loopback address. The
// startup check is not enough, because the store may have been unavailable then and nodes can join
// later.
type loopbackWatch struct {
	cfg     *config.Config
	at      localnode.Address
	store   dcs.Store
	logger  *slog.Logger
	checked string // the membership at the last successful check
}

// run repeats the check periodically. If preflight.CheckLoopback returns an error, run stops the
// node by calling the end function.
func (w *loopbackWatch) run(ctx context.Context, node interface{ Status() ha.NodeStatus }, end func(error)) {
	if !localnode.IsLoopback(ctx, w.at.Host) {
		return
	}
	ticker := time.NewTicker(loopbackCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if err := w.check(ctx, node.Status()); err != nil {
				end(err)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// check reads the store and runs preflight.CheckLoopback if the membership has changed.
func (w *loopbackWatch) check(ctx context.Context, status ha.NodeStatus) error {
	now := fmt.Sprint(status.Leader, status.Term > 0, status.Recorded.Members)
	if status.At.IsZero() || status.StoreErr != "" || now == w.checked {
		return nil
	}
	records, err := stores.ReadRecords(ctx, w.cfg, w.store)
	if err != nil {
		return nil //nolint:nilerr // the next check retries
	}
	w.checked = now
	warnings, err := preflight.CheckLoopback(ctx, w.cfg, w.at, records)
	for _, warning := range warnings {
		w.logger.ErrorContext(ctx, "configuration warning", "remark", warning.String())
	}
	return err
}
