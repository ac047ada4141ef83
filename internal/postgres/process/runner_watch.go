package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"

	"github.com/pghad/pghad/internal/guard"
	"github.com/pghad/pghad/pg"
)

// watchRunner runs the server through user-supplied commands, and has a guard watch it from its first
// deadline on. The guard is not the server's parent, so it can also watch a server that was running
// before.
type watchRunner struct {
	*guardRunner
	service *commandRunner
}

func (r watchRunner) Start(ctx context.Context, o Spec) (Process, error) {
	if err := r.prepareStart(ctx, o.Writable); err != nil {
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	started, err := r.service.Start(ctx, o)
	if err != nil {
		return nil, err
	}
	p, err := r.track(started)
	if err == nil && o.Writable {
		err = r.Declare(ctx)
	}
	if err != nil && !errors.Is(err, pg.ErrNotRunning) { // The caller finds out why a server has exited.
		err = errors.Join(err, started.Stop(pg.StopImmediate))
		r.service.undo(r.service.lastStart.ended)
		started.Close()
		return nil, fmt.Errorf("could not start PostgreSQL: %w", err)
	}
	return p, nil
}

// prepareStart also waits for the previous guard, whose stop command could stop the new server.
func (r watchRunner) prepareStart(ctx context.Context, writable bool) error {
	done, err := r.acquire(ctx)
	if err != nil {
		return err
	}
	defer done()
	if writable {
		if err := r.checkDeadline(); err != nil {
			return err
		}
	}
	return r.stopOldGuard(ctx)
}

func (r watchRunner) Adopt(ctx context.Context, pid int) (Process, error) {
	adopted, err := r.service.Adopt(ctx, pid)
	if err != nil {
		return nil, err
	}
	p, err := r.track(adopted)
	if err != nil {
		adopted.Close()
	}
	return p, err
}

// track makes p the server to which the deadline applies.
func (r watchRunner) track(p Process) (Process, error) {
	done, err := r.acquire(r.lifetime)
	if err != nil {
		return nil, err
	}
	defer done()
	if r.served == nil || r.served.pid != p.PID() {
		r.served = newServerState(p.PID())
	}
	return watchedProcess{Process: p, served: r.served}, nil
}

// Declare lets a server become writable even if no guard can be started, because an upgrade must not
// stop a cluster that has run without one. SetDeadline reports that state, and tries again.
func (r watchRunner) Declare(ctx context.Context) error {
	err := r.guardRunner.Declare(ctx)
	if errors.Is(err, pg.ErrUnguarded) {
		r.cfg.Logger.WarnContext(ctx, "could not start a guard for the primary", "error", err.Error())
		return nil
	}
	return err
}

func (r watchRunner) Close() error { return errors.Join(r.guardRunner.Close(), r.service.Close()) }

// watchedProcess is a postmaster whose exit ends the need for a guard.
type watchedProcess struct {
	Process
	served *serverState
}

func (p watchedProcess) Wait(ctx context.Context) (string, error) {
	status, err := p.Process.Wait(ctx)
	if err == nil {
		p.served.markExited(status)
	}
	return status, err
}

// attach starts a guard that watches the running server. The caller must hold r.sem.
func (r *guardRunner) attach(ctx context.Context) error {
	commands := r.cfg.Commands
	program, err := exec.LookPath(commands.Stop[0]) // The guard has no PATH.
	if err != nil {
		return err
	}
	if _, err := r.launch(ctx); err != nil {
		return fmt.Errorf("could not start guard process: %w", err)
	}
	client, err := guard.Dial(ctx, GuardSocket(r.cfg.StateDir))
	if err != nil {
		return err // A guard without a server exits by itself.
	}
	err = client.Watch(ctx, guard.Watch{
		Pid:     r.served.pid,
		Stop:    append([]string{program}, commands.Stop[1:]...),
		Env:     os.Environ(),
		Timeout: guard.Duration(commands.timeout()),
	})
	if err != nil {
		return errors.Join(err, client.Close())
	}
	r.setClient(client)
	return nil
}
