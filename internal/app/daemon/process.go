package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"runtime/debug"
	"syscall"
)

const modulePath = "github.com/pghad/pghad"

// Version returns the version of the pghad module in this binary, such as "v0.1.0", or "devel" for
// a working tree.
func Version() string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return "devel"
	}
	for _, module := range append(info.Deps, &info.Main) {
		hasVersion := module.Version != "" && module.Version != "(devel)"
		if module.Path == modulePath && module.Replace == nil && hasVersion {
			return module.Version
		}
	}
	return "devel"
}

// Interrupted returns a context that SIGINT or SIGTERM cancels. A second signal terminates the
// process immediately.
func Interrupted() context.Context {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	return ctx
}

// writePIDFile identifies this process as the node's agent, which pghad join may send SIGHUP. The
// file stays open until the returned function removes it, so that a reader can detect a stale file.
// A failure is only logged, because an agent must be able to run on a full disk.
func writePIDFile(ctx context.Context, path string, logger *slog.Logger) (remove func()) {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600) //nolint:gosec // a file in the state directory
	if err == nil {
		_, err = fmt.Fprintln(file, os.Getpid())
	}
	if err != nil {
		logger.WarnContext(ctx, "could not write the PID file; pghad join may be unable to reload this agent", "error", err)
	}
	return func() {
		_ = os.Remove(path) // A leftover file is harmless.
		_ = file.Close()
	}
}

// Hangups returns a channel that receives a value after each SIGHUP, until stop is called. Signals
// that arrive in quick succession are coalesced.
func Hangups() (_ <-chan struct{}, stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	received := make(chan struct{}, 1)
	end := make(chan struct{})
	go func() {
		for {
			select {
			case <-signals:
			case <-end:
				return
			}
			select {
			case received <- struct{}{}:
			default:
			}
		}
	}()
	return received, func() {
		signal.Stop(signals)
		close(end)
	}
}
