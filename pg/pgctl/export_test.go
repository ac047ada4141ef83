package pgctl

import (
	"context"
	"time"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/restore"
)

// CheckSettings is the validation that Reconfigure performs first.
func CheckSettings(s Settings) error { return checkSettings(s) }

// Timeouts returns the timeouts that only tests change.
func (cfg *Config) Timeouts() *timeouts { return &cfg.timeouts }

// Hooks returns the hooks that are called around each side effect.
func (cfg *Config) Hooks() *host.Effects { return &cfg.effects }

// BeginOperation starts an operation that lasts until done is called.
func (c *Controller) BeginOperation(ctx context.Context) (done func(), err error) {
	_, done, err = c.opLock.begin(ctx, "test")
	return done, err
}

// LastSettings returns a pointer that changes whenever Status reads pg_settings.
func (c *Controller) LastSettings() any { return c.observer.lastSettings.Load() }

// ResumeStatus continues a Status call that has found no postmaster.
func (c *Controller) ResumeStatus(ctx context.Context, found pg.Status) (pg.Status, error) {
	return c.observer.absentStatus(ctx, found)
}

// SelfWriteFinished reports whether the test write of a self-check that timed out has finished.
func (c *Controller) SelfWriteFinished() bool {
	c.selfChecks.mu.Lock()
	defer c.selfChecks.mu.Unlock()
	return c.selfChecks.writing.over()
}

// RunProgram runs a PostgreSQL program as the server's user.
func (c *Controller) RunProgram(ctx context.Context, input, program string, args ...string) error {
	_, err := c.programs.Run(ctx, input, program, args...)
	return err
}

// WriteDataFile writes a file in the data directory as the server's user.
func (c *Controller) WriteDataFile(name string, content []byte) error {
	return c.cfg.account.WriteFile(c.dataPath(name), content)
}

// LimitRestore shortens the searches, the timeout and the retries of a restore. Zero selects the default.
func LimitRestore(lookahead uint16, timeout, retryTime time.Duration) func(*Config) {
	return func(cfg *Config) {
		cfg.restoreLimits = restore.Limits{Lookahead: lookahead, Timeout: timeout, RetryTime: retryTime}
	}
}

// CheckArchiveQueue runs the check that Status starts while a file is waiting to be archived.
func (c *Controller) CheckArchiveQueue(ctx context.Context) error {
	_, err := c.archiveMonitor.CheckQueue(ctx, 1)
	return err
}

// RestartSealed restarts a standby with client access closed.
func (c *Controller) RestartSealed(ctx context.Context) error { return c.launcher.restartSealed(ctx) }

// InterruptScanAt leaves the state of a StoppedPosition call that ran out of time at the given position.
func (c *Controller) InterruptScanAt(end pg.LSN) (err error) {
	c.fencer.interrupted.scanner = datadir.ScannerAt(end)
	c.fencer.interrupted.control, err = datadir.ReadControl(c.cfg.DataDir)
	return err
}

// CancelOperation cancels the running operation as Stop does, but leaves the server running.
func (c *Controller) CancelOperation() {
	c.opLock.mu.Lock()
	defer c.opLock.mu.Unlock()
	c.opLock.cancelOp(errStopRequested)
}

// RemoveStaleLinks runs the cleanup that follows a promotion.
func (c *Controller) RemoveStaleLinks(ctx context.Context) error {
	return c.promoter.removeStaleLinks(ctx)
}

// ResumeReplay runs the step of a fence that has found replay paused with the given wait event.
func (c *Controller) ResumeReplay(ctx context.Context, waitEvent string) error {
	return c.newFenceRun().resume(ctx, fenceSample{wait: waitEvent})
}

// RaiseLimits runs the step of a fence that has found the limits too low.
func (c *Controller) RaiseLimits(ctx context.Context) error { return c.newFenceRun().raiseLimits(ctx) }

func (c *Controller) newFenceRun() *fenceRun {
	c.launcher.last = c.server.running()
	return &fenceRun{c: c.fencer, since: c.clock.Now()}
}

// LowLimitsWith returns the limits that would be too low if the running server had the given ones.
func (c *Controller) LowLimitsWith(limits map[string]int) []string {
	var server postmaster
	server.noteLimits(limits)
	return c.server.lowLimits(&server)
}
