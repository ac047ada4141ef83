package pgctl

import (
	"context"
	"time"

	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

const (
	// connectionSlotWait is how long one run of pg_rewind competes for a connection slot.
	connectionSlotWait = 5 * time.Second
	// quickCloneSize is the size up to which a clone is faster than further attempts to rewind.
	quickCloneSize = 4 << 30
)

// runWithSlot runs pg_rewind, and repeats it while the source has no free connection slot. pg_rewind
// cannot use a replication connection, and it connects before it changes anything.
func (r *rewinder) runWithSlot(ctx context.Context, rewind process.Tool) error {
	const interval = 100 * time.Millisecond
	start := r.clock.Now()
	for {
		err := r.runCopyTool(ctx, rewind)
		if !diagnose.NoConnectionSlot(err) || r.clock.Since(start) >= connectionSlotWait {
			return err
		}
		if timectx.Sleep(ctx, r.clock, interval) != nil {
			return err
		}
	}
}

// canCloneQuickly reports whether a clone, which needs no ordinary connection slot, should replace
// the rewind before the RejoinPolicy's attempts are used up.
func (r *rewinder) canCloneQuickly(ctx context.Context, source pg.Upstream) bool {
	if size, err := r.swap.Size(ctx); err != nil || size > quickCloneSize || r.cfg.Rejoin.Then != RejoinClone {
		return false
	}
	plan, err := r.plan(ctx, source)
	return err == nil && r.checkSpace(ctx, plan) == nil
}
