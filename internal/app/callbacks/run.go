package callbacks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/priority"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/internal/shellword"
)

// maxOutput is the number of bytes of a command's output that are logged.
const maxOutput = 1000

var errOutdated = errors.New("the server's state has changed")

// run runs a command and logs the result. It kills the command's process group on timeout, or when
// the obsolete function returns true for the latest server state.
func (r *Runner) run(ctx context.Context, timeout time.Duration, action string, command []string, obsolete func(newest State) bool) error {
	ctx, stop := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s", timeout))
	defer stop()
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for ctx.Err() == nil {
			_, newest, _, changed := r.snapshot()
			if obsolete(newest) {
				cancel(errOutdated)
			}
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}()
	output := &tail{}
	cmd := exec.CommandContext(ctx, command[0], command[1:]...) //nolint:gosec // the command comes from the configuration
	shellword.HideScript(cmd)
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second // A process that left the group may keep the output pipe open.
	begun := time.Now()
	err := priority.Start(cmd)
	if err == nil {
		priority.Reset(cmd.Process.Pid)
		err = cmd.Wait()
	}
	if errors.Is(err, exec.ErrWaitDelay) {
		err = nil // The command itself succeeded.
	}
	if cause := context.Cause(ctx); err != nil && cause != nil {
		err = fmt.Errorf("killed: %w", cause)
	}
	cancel(nil)
	<-watched
	took := time.Since(begun).Round(time.Millisecond).String()
	switch {
	case err == nil:
		r.logger.InfoContext(ctx, "callback succeeded", "for", action, "command", command[0], "took", took)
	case errors.Is(err, errOutdated), errors.Is(err, context.Canceled):
		r.logger.InfoContext(ctx, "callback was killed", "for", action, "command", command[0], "took", took, "reason", err)
	default:
		r.logger.WarnContext(ctx, "callback failed", "for", action, "command", command[0], "took", took, "error", err,
			"output", redact.Output(output.String(), command...))
	}
	return err
}

// tail keeps the last maxOutput bytes written to it.
type tail struct{ text bytes.Buffer }

func (t *tail) Write(data []byte) (int, error) {
	t.text.Write(data)
	if extra := t.text.Len() - maxOutput; extra > 0 {
		t.text.Next(extra)
	}
	return len(data), nil
}

func (t *tail) String() string { return strings.TrimSpace(strings.ToValidUTF8(t.text.String(), "?")) }
