package pgctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/takeover"
)

// takeOver stops a server that another agent started. It does the slow work before the shutdown, to
// keep the downtime short.
func (f *bootstrapper) takeOver(ctx context.Context, configFile string) error {
	if err := f.server.requireProtections(ctx, true); err != nil {
		return err
	}
	server, err := f.server.adopt()
	if err != nil {
		return err
	}
	if server != nil {
		if err := f.prepareStop(ctx); err != nil {
			f.log.Info("could not run a checkpoint before the shutdown, which may therefore take longer", "reason", err.Error())
		}
		if err := f.server.stop(ctx, pg.StopFast); err != nil {
			return err
		}
	}
	// postmaster.opts records the other agent's command line, which no longer applies.
	if err := f.cfg.account.RemoveDurably(f.dataPath("postmaster.opts")); err != nil {
		return err
	}
	return f.keepFormer(configFile)
}

// prepareStop runs a checkpoint. On a primary it first creates the roles, so that adoptData does
// not have to. The server must accept the superuser over its socket.
func (f *bootstrapper) prepareStop(ctx context.Context) error {
	session, err := f.sessions.connect(ctx)
	if err != nil {
		return err
	}
	defer session.Close()
	row, err := session.Row(ctx, "SELECT pg_is_in_recovery(), current_setting('primary_slot_name')")
	if err != nil {
		return err
	}
	standby := row[0] == "t"
	if standby && row[1] != "" {
		slot := takeover.FormerSlot{
			Name:     row[1],
			Upstream: func() pg.Upstream { return f.settings.current().Upstream },
			Peers:    f.peers,
			Clock:    f.clock,
			Logger:   f.log,
		}
		f.tasks.Go(func() { slot.Drop(f.lifetime) })
	}
	if !standby {
		asked, cancel := f.withStatementTimeout(ctx, "roles")
		defer cancel()
		if err := session.Exec(asked, strings.Join(f.role.roleStatements(), ";\n")); err != nil {
			return fmt.Errorf("could not create roles: %w", err)
		}
		f.roles = true
	}
	return session.Exec(ctx, "CHECKPOINT")
}

// GiveBack undoes TakeOver so that the previous agent can manage the server again. It restores the
// original pg_hba.conf, pg_ident.conf and postgresql.conf, reloads a running server, and deletes
// the controller's state files. Commits do not wait for any standby until the other agent
// configures that. GiveBack fails while a controller is using the state directory. It is
// idempotent.
func GiveBack(config Config, configFile string) error {
	cfg, err := config.complete()
	if err != nil {
		return err
	}
	if exists, err := host.Exists(cfg.StateDir); err != nil || !exists {
		return err
	}
	lock, err := cfg.lockState()
	if err != nil {
		return fmt.Errorf("could not hand back server in %s: %w", cfg.DataDir, err)
	}
	err = takeover.GiveBack(cfg.files(""), configFile)
	return errors.Join(err, process.Unlock(lock))
}
