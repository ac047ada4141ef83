package process

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// StopServer signals a server, if one is running, and waits until it has exited. The find function
// returns the PID of the postmaster, or zero if there is none; see Running. If a service
// manager starts another postmaster in the meantime, StopServer signals that one too.
func StopServer(ctx context.Context, logger *slog.Logger, signal syscall.Signal, find func() (int, error)) error {
	const pollInterval = 20 * time.Millisecond
	signaled := 0
	for {
		pid, err := find()
		if err != nil || pid == 0 {
			return err
		}
		if pid != signaled {
			logger.InfoContext(ctx, "stopping PostgreSQL", "pid", pid)
			err := syscall.Kill(pid, signal)
			if err != nil && !errors.Is(err, syscall.ESRCH) { // The server may have just exited.
				return fmt.Errorf("could not stop PostgreSQL: %w", err)
			}
			signaled = pid
		}
		if err := timectx.Pause(ctx, pollInterval); err != nil {
			return fmt.Errorf("could not stop PostgreSQL: %w", err)
		}
	}
}
