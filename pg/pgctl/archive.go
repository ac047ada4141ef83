package pgctl

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
)

// Archive configures WAL archiving. Only a primary with client access open archives WAL. A server
// that is being started, promoted, stopped or fenced does not, because the end of its WAL may not
// become part of the cluster's history. Under a guard, the permission to archive expires with the
// deadline, even if the controller has died. See [Controller.FinishArchiving] for the WAL that a
// shutdown leaves.
//
// After a promotion, the preceding WAL is archived again, because the former primary may not have
// archived all of it.
type Archive struct {
	// Command is the archive_command, with the placeholders %p and %f. It must not overwrite a file
	// with different content. It may fail if the archive already has an identical file. Default:
	// archiving is disabled.
	Command string
	// RestoreCommand is a restore_command that reads the archive, with %f and %p. The controller runs
	// it for CatchUp, to complete the backup of a CloneCommand, and to check whether a file that
	// Command refuses is already archived. The server never runs it. Default: none, in which case a
	// refused file blocks archiving unless the former primary has reported it as archived.
	RestoreCommand string
	// Resend is the number of bytes of WAL to archive again after a promotion. Default: 1 GiB.
	Resend uint64
	// Timeout is the archive_timeout, unless the user sets that parameter in any way. Default: none.
	Timeout time.Duration
}

// defaultResend covers the WAL that wal_keep_size and a few checkpoints retain.
const defaultResend = 1 << 30

// finishTimeout leaves the last archive command time to exit, because a command that is killed may
// leave an incomplete file in the archive.
const finishTimeout = 2 * archive.FinishWindow

// FinishArchiving implements pg.Controller. It starts no archive command after 10 seconds, and
// returns after at most 20.
func (c *Controller) FinishArchiving(ctx context.Context, lease pg.Warrant) error {
	ctx, cancel := timectx.With(ctx, c.clock, finishTimeout, "archiving the remaining WAL")
	defer cancel()
	return c.opLock.run(ctx, "archive the remaining WAL", func(ctx context.Context) error {
		if lease == nil {
			return fmt.Errorf("%w: none was provided", pg.ErrNoWarrant)
		}
		server, err := c.server.adopt()
		if err != nil {
			return err
		}
		if server != nil { // Its archiver could run the command for the same file.
			return errors.New("PostgreSQL is still running")
		}
		// A server that has not served as the primary might have WAL that the cluster later
		// discards.
		if served, err := c.servedAsPrimary(); err != nil || !served {
			return err
		}
		return c.archiver.Finish(ctx, func() error { return checkWarrant(lease) })
	})
}

// servedAsPrimary reports whether the server was last configured as a primary with client access open.
func (c *Controller) servedAsPrimary() (bool, error) {
	standby, err := host.Exists(c.cfg.signalFile())
	return !standby && c.settings.current().GateOpen, err
}
