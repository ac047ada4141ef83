package handover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// This file has the steps that occur in both directions.

const (
	// checkpointTimeout limits the checkpoints that precede a shutdown.
	checkpointTimeout = 10 * time.Minute
	// StartTimeout limits each wait for the server to start.
	StartTimeout = 30 * time.Second
)

// Checkpoint shortens the shutdown. The second checkpoint writes what clients have changed during
// the first.
func (j *Journal[H]) Checkpoint(ctx context.Context, login Login) error {
	j.Report("waiting for a checkpoint; clients can still write")
	ctx, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	err := j.Host.Execute(ctx, login, "SET statement_timeout = 0; CHECKPOINT; CHECKPOINT")
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("a checkpoint did not finish within %s, so PostgreSQL was not stopped; check its disks", checkpointTimeout)
	}
	if err != nil {
		return fmt.Errorf("could not run a checkpoint: %w", err)
	}
	return nil
}

// StopForService stops the server before a service takes it over. Unlike the agent, a service can
// recover the data after an immediate shutdown.
func (j *Journal[H]) StopForService(ctx context.Context) error {
	err := j.Host.StopServer(ctx, j.DataDir, j.Report)
	if errors.Is(err, process.ErrNotClean) {
		return nil
	}
	return err
}

// StartService starts the server under its own service, and verifies that it is a primary.
func (j *Journal[H]) StartService(ctx context.Context) error {
	// systemd continues the start after the timeout, and the phase is then repeated.
	bounded, cancel := context.WithTimeout(ctx, StartTimeout)
	defer cancel()
	j.Report("waiting for " + j.Service.Unit + " to start")
	if err := j.Host.StartService(bounded, j.Service, j.DataDir); err != nil {
		return err
	}
	err := Retry(ctx, func() error {
		if !j.Host.Ready(j.DataDir) {
			return errors.New("PostgreSQL does not accept connections yet; see systemctl status " + j.Service.Unit)
		}
		return nil
	})
	if err != nil {
		return err
	}
	j.StartDependents(ctx)
	return nil
}

// StartDependents starts the units that have exited because they lost their connections.
func (j *Journal[H]) StartDependents(ctx context.Context) {
	if err := j.Host.StartDependents(ctx, j.Service); err != nil {
		j.Report("warning: could not start the units that depend on PostgreSQL: " + err.Error())
	}
}

// DropSlots removes pghad's slots from a stopped server. As in PostgreSQL, a rename drops a slot, and the
// next start deletes the directory.
func (j *Journal[H]) DropSlots() error {
	for _, slot := range j.Slots {
		dir := filepath.Join(j.DataDir, "pg_replslot", slot)
		if err := os.RemoveAll(dir + ".tmp"); err != nil {
			return err
		}
		if err := j.Rename(dir, dir+".tmp"); err != nil {
			return err
		}
	}
	return nil
}

// Retry repeats a check until it succeeds, and returns its last error after StartTimeout.
func Retry(ctx context.Context, check func() error) error {
	deadline := time.Now().Add(StartTimeout)
	for {
		err := check()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		if timectx.Pause(ctx, pollInterval) != nil {
			return err
		}
	}
}

// SlotsOf returns the replication slots that pghad may create in a cluster of the given nodes.
func SlotsOf(nodes []string) []string {
	slots := []string{pg.ArchiveSlot, pg.QuorumSlot}
	for _, node := range nodes {
		slots = append(slots, record.SlotName(node))
	}
	return slots
}

// Rename renames a file within its directory, unless it is missing.
func (j *Journal[H]) Rename(path, to string) error {
	defer j.Effects.Begin("rename " + filepath.Base(path))()
	return setup.Rename(path, to)
}
