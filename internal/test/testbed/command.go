package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// Command runs `pghad NAME ARGS... -c FILE` with the first node's configuration file and returns
// its standard output. The error includes standard error and wraps an *exec.ExitError with the exit
// code. The command is killed if ctx is done first.
func (c *Cluster) Command(ctx context.Context, name string, args ...string) (string, error) {
	var out, errs bytes.Buffer
	args = append(append([]string{name}, args...), "-c", c.nodes[0].config())
	cmd := exec.Command(c.cfg.Binary, args...) //nolint:gosec // the caller's program
	cmd.Env = c.environment()
	cmd.Dir = "/"
	cmd.Stdout, cmd.Stderr = &out, &errs
	p, err := launchOn(nil, cmd, syscall.SIGKILL)
	if err != nil {
		return "", fmt.Errorf("pghad %s: %w", name, err)
	}
	select {
	case <-p.done:
		err = p.err
	case <-ctx.Done():
		err = errors.Join(context.Cause(ctx), p.kill())
	}
	if err != nil {
		return out.String(), fmt.Errorf("pghad %s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(errs.Bytes()))
	}
	return out.String(), nil
}
