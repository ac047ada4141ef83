package convert

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// checkpointTimeout limits the checkpoints that precede a shutdown.
	checkpointTimeout = 10 * time.Minute
	// startTimeout limits each wait for the server to start.
	startTimeout = 30 * time.Second

	// originalsDir is the subdirectory of the state directory with the copies of rewrittenFiles.
	originalsDir = "before-pghad"
)

// rewrittenFiles lists the files in the data directory that the agent creates or changes.
var rewrittenFiles = []string{
	conf.MainFile, conf.AutoFile, conf.HBAFile, conf.IdentFile, conf.ManagedFile, datadir.SignalFile,
}

// Hold keeps the agent away from the server, from the agent's next start.
func (j *Journal) Hold() error {
	return durable.WriteFile(filepath.Join(j.StateDir, statedir.HoldFile), nil)
}

// copyFiles makes the named files in one directory equal to those in another, where they may be missing.
func copyFiles(to, from string, names []string) error {
	for _, name := range names {
		text, err := os.ReadFile(filepath.Join(from, name)) //nolint:gosec // the server's own files
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = durable.Remove(filepath.Join(to, name))
		case err == nil:
			err = durable.WriteFile(filepath.Join(to, name), text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// prepareStop does the slow work of a conversion while clients continue.
func (j *Journal) prepareStop(ctx context.Context) error {
	if err := j.checkpoint(ctx); err != nil {
		return err
	}
	return j.saveOriginals()
}

// checkpoint shortens the shutdown. The second checkpoint writes what clients have changed during
// the first.
func (j *Journal) checkpoint(ctx context.Context) error {
	j.report("waiting for a checkpoint; clients can still write")
	ctx, cancel := context.WithTimeout(ctx, checkpointTimeout)
	defer cancel()
	err := j.execute(ctx, "SET statement_timeout = 0; CHECKPOINT; CHECKPOINT")
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("a checkpoint did not finish within %s, so PostgreSQL was not stopped; check its disks", checkpointTimeout)
	}
	if err != nil {
		return fmt.Errorf("could not run a checkpoint: %w", err)
	}
	return nil
}

// saveOriginals copies the files that revert must put back.
func (j *Journal) saveOriginals() error {
	originals := filepath.Join(j.StateDir, originalsDir)
	if err := os.MkdirAll(originals, 0o700); err != nil {
		return err
	}
	if err := durable.SyncDir(j.StateDir); err != nil {
		return err
	}
	return copyFiles(originals, j.DataDir, rewrittenFiles)
}

// startedByHand reports whether the existing server has no unit yet.
func (j *Journal) startedByHand() bool { return j.Service.Files != nil }

// standIns returns the services that must no longer start the server.
func (j *Journal) standIns() []setup.Service {
	if j.startedByHand() {
		return j.Others
	}
	return append([]setup.Service{j.Service}, j.Others...)
}

// stopOldService shuts the server down cleanly. After an error, the handover is reverted.
func (j *Journal) stopOldService(ctx context.Context) error {
	// After a power failure, only the old service can recover the data.
	if pid, _ := process.Running(j.DataDir); pid == 0 {
		return errors.New("the handover was interrupted while PostgreSQL was stopping")
	}
	// systemd must not restart the server, or stop the units that depend on it, when it exits.
	if err := j.place.InstallStandIns(ctx, j.DataDir, j.standIns()); err != nil {
		return err
	}
	if err := setup.StopServer(ctx, j.DataDir, j.report); err != nil {
		return err
	}
	return j.dropAlteredTLS()
}

// stopForService stops the server before a service takes it over. Unlike the agent, a service can
// recover the data after an immediate shutdown.
func (j *Journal) stopForService(ctx context.Context) error {
	err := setup.StopServer(ctx, j.DataDir, j.report)
	if errors.Is(err, process.ErrNotClean) {
		return nil
	}
	return err
}

// dropAlteredTLS removes the TLS settings that each node has in its own file. After ALTER SYSTEM,
// they would take precedence, also on the replicas.
func (j *Journal) dropAlteredTLS() error {
	path := filepath.Join(j.DataDir, conf.AutoFile)
	text, _ := host.ReadIfExists(path) // The server reports an unreadable file.
	stripped := conf.WithoutHostTLS(text)
	if stripped == text {
		return nil
	}
	return durable.WriteFile(path, []byte(stripped))
}

// startUnderAgent releases the agent. Unless the server soon accepts writes, it takes the server away
// from the agent again, provided that the old service can safely run it.
func (j *Journal) startUnderAgent(ctx context.Context) (Phase, error) {
	hold := filepath.Join(j.StateDir, statedir.HoldFile)
	release := filepath.Join(j.StateDir, statedir.ReleaseFile)
	if err := setup.Rename(hold, release); err != nil {
		return "", err
	}
	failure := j.startAgent(ctx)
	if failure == nil {
		j.markUnread()
		j.startDependents(ctx)
		return Managed, nil
	}

	if err := j.checkAlone(ctx); err != nil {
		return "", errors.Join(failure, err)
	}
	// A held agent adds no replica, so the second check is final. The agent is restarted instead of
	// stopped, because the store may need its member for that check.
	if err := j.restartAgentOnHold(ctx); err != nil {
		return "", err
	}
	if err := retry(ctx, func() error { return j.checkAlone(ctx) }); err != nil {
		return "", errors.Join(failure, err)
	}
	j.Failure = failure.Error()
	return reverting, j.stopForService(ctx)
}

// markUnread puts a notice into each configuration file that the server does not read under pghad.
func (j *Journal) markUnread() {
	if j.Origin == nil {
		return
	}
	for _, path := range j.Origin.Unread {
		if err := j.place.MarkUnread(path, j.DataDir); err != nil {
			j.report(fmt.Sprintf("warning: could not note in %s that it is no longer read: %s", path, err))
		}
	}
}

// startDependents starts the units that have exited because they lost their connections.
func (j *Journal) startDependents(ctx context.Context) {
	if err := j.place.StartDependents(ctx, j.Service); err != nil {
		j.report("warning: could not start the units that depend on PostgreSQL: " + err.Error())
	}
}

// startAgent starts the agent, and waits until the server accepts writes.
func (j *Journal) startAgent(ctx context.Context) error {
	if err := j.place.Systemctl(ctx, "start", "--no-block", agentUnit); err != nil {
		return err
	}
	return j.withStore(ctx, func(cfg *config.Config, store dcs.Store) error {
		return awaitWrites(ctx, cfg, store)
	})
}

// restartAgentOnHold restarts the agent, which then leaves the server alone.
func (j *Journal) restartAgentOnHold(ctx context.Context) error {
	if err := j.Hold(); err != nil {
		return err
	}
	errStop := j.place.Systemctl(ctx, "stop", agentUnit)
	// A stop that has failed may still have taken effect.
	errStart := j.place.Systemctl(ctx, "start", "--no-block", agentUnit)
	return errors.Join(errStop, errStart)
}

// waitsForReplica matches the managed settings of a server whose commits wait for a replica.
var waitsForReplica = regexp.MustCompile(`(?m)^synchronous_standby_names = '[^']`)

// checkAlone returns an error if another node might be elected without this one, because the old service
// would then be a second primary.
func (j *Journal) checkAlone(ctx context.Context) error {
	if j.neverAwaitedReplica() {
		return nil
	}
	return j.withStore(ctx, func(cfg *config.Config, store dcs.Store) error {
		now, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
		recorded := now.Quorum.Value
		alone := recorded.Primary.Node == cfg.Node && len(recorded.Members) == 0
		if err != nil || !alone {
			return errors.Join(errors.New("a replica may have joined, so the server stays under pghad; see pghad why"), err)
		}
		return nil
	})
}

// neverAwaitedReplica reports whether the server's files prove that the quorum has no member, so
// that the store is not needed. The leader makes commits wait for a replica before it records that
// replica, and strict mode never undoes the setting.
func (j *Journal) neverAwaitedReplica() bool {
	text, err := os.ReadFile(filepath.Join(j.DataDir, conf.ManagedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return true // The agent has not configured the server.
	}
	return err == nil && !waitsForReplica.Match(text)
}

func (j *Journal) withStore(ctx context.Context, use func(*config.Config, dcs.Store) error) error {
	cfg, err := config.Load(config.Options{File: j.place.File})
	if err != nil {
		return err
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // the result no longer depends on the store
	return use(cfg, store)
}

// retry repeats a check until it succeeds, and returns its last error after startTimeout.
func retry(ctx context.Context, check func() error) error {
	deadline := time.Now().Add(startTimeout)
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

func awaitWrites(ctx context.Context, cfg *config.Config, store dcs.Store) error {
	return retry(ctx, func() error {
		records, err := stores.ReadRecords(ctx, cfg, store)
		if err != nil {
			return fmt.Errorf("could not read the store: %w", err)
		}
		// After a reboot, the records may be out of date, so the server must also be running.
		pid, _ := process.Running(cfg.Postgres.DataDir)
		if pid != 0 && clusterview.NewReading(cfg, records).Judge().Code == clusterstate.Accepting {
			return nil
		}
		own, _ := records.Member(cfg.Node)
		return fmt.Errorf("PostgreSQL did not accept writes under pghad within %s (status: %q); see journalctl -u pghad", startTimeout, own.Why)
	})
}

// revert returns the server to its old service. The cluster's records may remain, and the next attempt
// continues with them, because no election is possible without this node.
func (j *Journal) revert(ctx context.Context) error {
	pid, err := process.Running(j.DataDir)
	if err != nil {
		return err
	}
	// A running server has its original files: it was never stopped, or an earlier attempt has
	// restored them.
	if pid == 0 {
		if err := copyFiles(j.DataDir, filepath.Join(j.StateDir, originalsDir), rewrittenFiles); err != nil {
			return err
		}
		for name := range fileParameters {
			if err := j.Origin.restoreLink(name); err != nil {
				return err
			}
		}
		if err := j.dropSlots(); err != nil {
			return err
		}
	}
	for _, s := range j.Others {
		if err := j.place.RemoveStandIn(s); err != nil {
			j.report(fmt.Sprintf("warning: could not restore %s: %s", s.Unit, err))
		}
	}
	return j.startService(ctx)
}

// startService starts the server under its own service, and verifies that it is a primary.
func (j *Journal) startService(ctx context.Context) error {
	// systemd continues the start after the timeout, and the phase is then repeated.
	bounded, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	j.report("waiting for " + j.Service.Unit + " to start")
	if err := j.place.StartService(bounded, j.Service, j.DataDir); err != nil {
		return err
	}
	err := retry(ctx, func() error {
		if file, running := runningServer(j.DataDir); !running || file.Status != "ready" {
			return errors.New("PostgreSQL does not accept connections yet; see systemctl status " + j.Service.Unit)
		}
		return nil
	})
	if err != nil {
		return err
	}
	j.startDependents(ctx)
	return nil
}

// dropSlots removes pghad's slots from a stopped server. As in PostgreSQL, a rename drops a slot, and the
// next start deletes the directory.
func (j *Journal) dropSlots() error {
	for _, slot := range j.Slots {
		dir := filepath.Join(j.DataDir, "pg_replslot", slot)
		if err := os.RemoveAll(dir + ".tmp"); err != nil {
			return err
		}
		if err := setup.Rename(dir, dir+".tmp"); err != nil {
			return err
		}
	}
	return nil
}
