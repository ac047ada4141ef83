// Package convert implements pghad init --existing, which moves a running server from its systemd
// service to pghad. Package handover explains how the work survives an interruption.
//
// On each host, the checks start a scratch server with the server's settings in a temporary copy of
// pghad.service. That finds limits that are too low, missing huge pages, and libraries that cannot
// be loaded. Units that would start the data directory are found by their commands and environment,
// and by the scripts that they run.
package convert

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
)

// Conversion is the journal of a handover to pghad.
type Conversion struct {
	handover.Journal[Host]

	Settings string `json:"settings,omitempty"` // the Digest of what the nodes' files took from the server
	Role     string `json:"role,omitempty"`     // the replication role, which remains after a fallback
	BinDir   string `json:"bin_dir,omitempty"`
	// Others lists the services, apart from Service, that would start the data directory.
	Others []setup.Service `json:"others,omitempty"`
}

// Host performs the effects of a conversion on systemd, the server and the store.
type Host interface {
	handover.Host
	InstallStandIns(ctx context.Context, dataDir string, services []setup.Service) error
	RemoveStandIn(s setup.Service) error
	// AwaitWrites waits until the server accepts writes under the agent.
	AwaitWrites(ctx context.Context) error
	// CheckAlone returns an error unless the store shows this node as a primary without a quorum.
	CheckAlone(ctx context.Context) error
}

// Load reads the journal as that of a conversion. Its Phase is empty if there is none.
func Load(place setup.Place) (*Conversion, error) {
	c, err := handover.Read[Conversion](place)
	if err != nil {
		return nil, err
	}
	c.Bind(place, system{handover.System{Place: place}}, c)
	return c, nil
}

// discard removes the journal and the node's files in the phase Configuring.
func (c *Conversion) discard() error {
	if err := c.Place.Discard(); err != nil {
		return err
	}
	return c.Host.RemoveSystemFile(c.Path())
}

// clear forgets a completed departure, so that the server can be converted again. It saves nothing.
func (c *Conversion) clear() {
	former := c.Journal
	*c = Conversion{}
	c.DataDir = former.DataDir
	c.Bind(former.Place, former.Host, c)
}

// Step implements handover.Operation.
func (c *Conversion) Step(ctx context.Context) (handover.Phase, error) {
	switch c.Phase {
	case handover.Waiting:
		return c.OrFail(c.prepareStop(ctx), handover.Stopping, handover.Waiting), nil
	case handover.Stopping:
		return c.OrFail(c.stopOldService(ctx), handover.Starting, handover.Reverting), nil
	case handover.Starting:
		return c.startUnderAgent(ctx)
	case handover.Reverting:
		return handover.Waiting, c.revert(ctx)
	default:
		return "", fmt.Errorf("unexpected phase %q in %s", c.Phase, c.Path())
	}
}

// login returns a session in one of the server's databases.
func (c *Conversion) login(database string) handover.Login {
	return handover.Login{DataDir: c.DataDir, Database: database}
}

// rewrittenFiles lists the files in the data directory that the agent creates or changes.
var rewrittenFiles = []string{
	conf.MainFile, conf.AutoFile, conf.HBAFile, conf.IdentFile, conf.ManagedFile, datadir.SignalFile,
}

// Hold keeps the agent away from the server, from the agent's next start.
func (c *Conversion) Hold() error {
	return durable.WriteFile(filepath.Join(c.StateDir, statedir.HoldFile), nil)
}

// copyFiles makes the named files in one directory equal to those in another, where they may be missing.
func (c *Conversion) copyFiles(to, from string, names []string) error {
	for _, name := range names {
		end := c.Effects.Begin("copy " + name)
		text, err := os.ReadFile(filepath.Join(from, name)) //nolint:gosec // the server's own files
		switch {
		case errors.Is(err, fs.ErrNotExist):
			err = durable.Remove(filepath.Join(to, name))
		case err == nil:
			err = durable.WriteFile(filepath.Join(to, name), text)
		}
		end()
		if err != nil {
			return err
		}
	}
	return nil
}

// prepareStop does the slow work of a conversion while clients continue.
func (c *Conversion) prepareStop(ctx context.Context) error {
	if err := c.Checkpoint(ctx, c.login(handover.Superuser)); err != nil {
		return err
	}
	return c.saveOriginals()
}

// saveOriginals copies the files that revert must put back.
func (c *Conversion) saveOriginals() error {
	originals := filepath.Join(c.StateDir, handover.OriginalsDir)
	if err := os.MkdirAll(originals, 0o700); err != nil {
		return err
	}
	if err := durable.SyncDir(c.StateDir); err != nil {
		return err
	}
	return c.copyFiles(originals, c.DataDir, rewrittenFiles)
}

// startedByHand reports whether the existing server has no unit yet.
func (c *Conversion) startedByHand() bool { return c.Service.Files != nil }

// standIns returns the services that must no longer start the server.
func (c *Conversion) standIns() []setup.Service {
	if c.startedByHand() {
		return c.Others
	}
	return append([]setup.Service{c.Service}, c.Others...)
}

// stopOldService shuts the server down cleanly. After an error, the handover is reverted.
func (c *Conversion) stopOldService(ctx context.Context) error {
	// After a power failure, only the old service can recover the data.
	if running, _ := c.Host.Running(c.DataDir); !running {
		return errors.New("the handover was interrupted while PostgreSQL was stopping")
	}
	// systemd must not restart the server, or stop the units that depend on it, when it exits.
	if err := c.Host.InstallStandIns(ctx, c.DataDir, c.standIns()); err != nil {
		return err
	}
	if err := c.Host.StopServer(ctx, c.DataDir, c.Report); err != nil {
		return err
	}
	return c.dropAlteredTLS()
}

// dropAlteredTLS removes the TLS settings that each node has in its own file. After ALTER SYSTEM,
// they would take precedence, also on the replicas.
func (c *Conversion) dropAlteredTLS() error {
	path := filepath.Join(c.DataDir, conf.AutoFile)
	text, _ := host.ReadIfExists(path) // The server reports an unreadable file.
	stripped := conf.WithoutHostTLS(text)
	if stripped == text {
		return nil
	}
	return durable.WriteFile(path, []byte(stripped))
}

// startUnderAgent releases the agent. Unless the server soon accepts writes, it takes the server away
// from the agent again, provided that the old service can safely run it.
func (c *Conversion) startUnderAgent(ctx context.Context) (handover.Phase, error) {
	hold := filepath.Join(c.StateDir, statedir.HoldFile)
	release := filepath.Join(c.StateDir, statedir.ReleaseFile)
	if err := c.Rename(hold, release); err != nil {
		return "", err
	}
	failure := c.startAgent(ctx)
	if failure == nil {
		c.markUnread()
		c.StartDependents(ctx)
		return handover.Managed, nil
	}

	if err := c.checkAlone(ctx); err != nil {
		return "", errors.Join(failure, err)
	}
	// A held agent adds no replica, so the second check is final. The agent is restarted instead of
	// stopped, because the store may need its member for that check.
	if err := c.restartAgentOnHold(ctx); err != nil {
		return "", err
	}
	if err := handover.Retry(ctx, func() error { return c.checkAlone(ctx) }); err != nil {
		return "", errors.Join(failure, err)
	}
	c.Failure = failure.Error()
	return handover.Reverting, c.StopForService(ctx)
}

// markUnread puts a notice into each configuration file that the server does not read under pghad.
func (c *Conversion) markUnread() {
	if c.Origin == nil {
		return
	}
	for _, path := range c.Origin.Unread {
		if err := c.Place.MarkUnread(path, c.DataDir); err != nil {
			c.Report(fmt.Sprintf("warning: could not note in %s that it is no longer read: %s", path, err))
		}
	}
}

// startAgent starts the agent, and waits until the server accepts writes.
func (c *Conversion) startAgent(ctx context.Context) error {
	if err := c.Host.Systemctl(ctx, "start", "--no-block", handover.AgentUnit); err != nil {
		return err
	}
	return c.Host.AwaitWrites(ctx)
}

// restartAgentOnHold restarts the agent, which then leaves the server alone.
func (c *Conversion) restartAgentOnHold(ctx context.Context) error {
	if err := c.Hold(); err != nil {
		return err
	}
	errStop := c.Host.Systemctl(ctx, "stop", handover.AgentUnit)
	// A stop that has failed may still have taken effect.
	errStart := c.Host.Systemctl(ctx, "start", "--no-block", handover.AgentUnit)
	return errors.Join(errStop, errStart)
}

// waitsForReplica matches the managed settings of a server whose commits wait for a replica.
var waitsForReplica = regexp.MustCompile(`(?m)^synchronous_standby_names = '[^']`)

// checkAlone returns an error if another node might be elected without this one, because the old service
// would then be a second primary.
func (c *Conversion) checkAlone(ctx context.Context) error {
	if c.neverAwaitedReplica() {
		return nil
	}
	return c.Host.CheckAlone(ctx)
}

// neverAwaitedReplica reports whether the server's files prove that the quorum has no member, so
// that the store is not needed. The leader makes commits wait for a replica before it records that
// replica, and strict mode never undoes the setting.
func (c *Conversion) neverAwaitedReplica() bool {
	text, err := os.ReadFile(filepath.Join(c.DataDir, conf.ManagedFile))
	if errors.Is(err, fs.ErrNotExist) {
		return true // The agent has not configured the server.
	}
	return err == nil && !waitsForReplica.Match(text)
}

// revert returns the server to its old service. The cluster's records may remain, and the next attempt
// continues with them, because no election is possible without this node.
func (c *Conversion) revert(ctx context.Context) error {
	running, err := c.Host.Running(c.DataDir)
	if err != nil {
		return err
	}
	// A running server has its original files: it was never stopped, or an earlier attempt has
	// restored them.
	if !running {
		if err := c.copyFiles(c.DataDir, filepath.Join(c.StateDir, handover.OriginalsDir), rewrittenFiles); err != nil {
			return err
		}
		for name := range handover.FileParameters {
			if err := c.Origin.RestoreLink(name); err != nil {
				return err
			}
		}
		if err := c.DropSlots(); err != nil {
			return err
		}
	}
	for _, s := range c.Others {
		if err := c.Host.RemoveStandIn(s); err != nil {
			c.Report(fmt.Sprintf("warning: could not restore %s: %s", s.Unit, err))
		}
	}
	return c.StartService(ctx)
}

// system is the real Host.
type system struct{ handover.System }

func (s system) CheckAlone(ctx context.Context) error {
	return s.WithStore(ctx, func(cfg *config.Config, store dcs.Store) error {
		now, err := stores.ReadFromAnyEndpoint(ctx, cfg, store)
		recorded := now.Quorum.Value
		alone := recorded.Primary.Node == cfg.Node && len(recorded.Members) == 0
		if err != nil || !alone {
			return errors.Join(errors.New("a replica may have joined, so the server stays under pghad; see pghad why"), err)
		}
		return nil
	})
}

func (s system) AwaitWrites(ctx context.Context) error {
	return s.WithStore(ctx, func(cfg *config.Config, store dcs.Store) error { return awaitWrites(ctx, cfg, store) })
}

func awaitWrites(ctx context.Context, cfg *config.Config, store dcs.Store) error {
	return handover.Retry(ctx, func() error {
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
		return fmt.Errorf("PostgreSQL did not accept writes under pghad within %s (status: %q); see journalctl -u pghad", handover.StartTimeout, own.Why)
	})
}
