package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"

	"github.com/pghad/pghad/internal/priority"
	"github.com/pghad/pghad/pg"
)

// childRunner runs the server as a child of this process.
type childRunner struct{ cfg Config }

// NewChild returns a runner that starts servers as children of this process.
func NewChild(cfg Config) Runner { return &childRunner{cfg: cfg} }

func (r *childRunner) Start(_ context.Context, o Spec) (Process, error) {
	cmd := exec.Command(o.Argv[0], o.Argv[1:]...) //nolint:gosec // runs the configured PostgreSQL binary; the server must outlive any context
	cmd.Env = o.Env
	cmd.Dir = "/"
	cmd.SysProcAttr = r.cfg.User.Attributes()
	cmd.Stdout = o.Log
	cmd.Stderr = o.Log
	if err := priority.Start(cmd); err != nil {
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	p := &child{cmd: cmd, ended: make(chan struct{})}
	go func() { // exits when the postmaster does; see Controller.Close
		defer close(p.ended)
		if err := cmd.Wait(); err != nil {
			p.exitStatus = err.Error()
		}
	}()
	return p, nil
}

func (r *childRunner) Adopt(_ context.Context, pid int) (Process, error) {
	p, err := adoptProcess(&r.cfg, pid)
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (*childRunner) Close() error { return nil }

// child is a postmaster that is a child of this process.
type child struct {
	cmd        *exec.Cmd
	ended      chan struct{} // closed when the process has been reaped
	exitStatus string        // exit status; valid once ended is closed
}

func (p *child) PID() int { return p.cmd.Process.Pid }

func (p *child) Signal(s syscall.Signal) error {
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return signalError(s, p.PID(), err)
	}
	return nil
}

func (p *child) Stop(mode pg.StopMode) error { return p.Signal(stopSignal(mode)) }

func (p *child) Wait(ctx context.Context) (string, error) {
	select {
	case <-p.ended:
		return p.exitStatus, nil
	case <-ctx.Done():
		return "", context.Cause(ctx)
	}
}

func (*child) Close() {}
