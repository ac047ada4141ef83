package pgctl

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/postgres/servercheck"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// CheckTakeOver implements servercheck.Inspector.
func (i inspector) CheckTakeOver(configFile string) error {
	c, err := i.config.forCheck()
	if err != nil {
		return err
	}
	defer c.end()
	if err := c.cfg.checkData(); err != nil {
		return err
	}
	if _, err := c.data.onDisk(); err != nil {
		return fmt.Errorf("could not take over data in %s: %w", c.cfg.DataDir, err)
	}
	if _, err := c.files.Former(configFile); err != nil {
		return err
	}
	return c.server.requireProtections(c.lifetime, true)
}

// PreviewTakeOver implements servercheck.Inspector.
func (i inspector) PreviewTakeOver(configFile string) (servercheck.TakeOverPreview, error) {
	i.config.Logger = slog.New(slog.DiscardHandler)
	i.config.version = bindir.MaxMajor * 10000
	if text, err := datadir.Major(i.config.DataDir); err == nil {
		major, _ := strconv.Atoi(text) // CheckTakeOver reports an invalid version
		i.config.version = major * 10000
	}
	files := conf.Files{
		Config:     i.config.files(i.config.Archive.Command),
		Parameters: i.config.Parameters,
		HBA:        i.config.HBA,
		SyncSlots:  i.config.SyncSlots,
	}
	var (
		preview servercheck.TakeOverPreview
		hba     string
		err     error
	)
	preview.Files, preview.Altered, preview.After, hba, err = files.Preview(configFile)
	for rule := range strings.SplitSeq(hba, "\n") {
		if rule != "" && !strings.HasPrefix(rule, "#") {
			preview.HBA = append(preview.HBA, rule)
		}
	}
	return preview, err
}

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
	if row[0] == "t" && row[1] != "" {
		f.tasks.Go(func() { f.dropFormerSlot(row[1]) })
	}
	if row[0] == "f" {
		asked, cancel := f.withStatementTimeout(ctx, "roles")
		defer cancel()
		if err := session.Exec(asked, strings.Join(f.role.roleStatements(), ";\n")); err != nil {
			return fmt.Errorf("could not create roles: %w", err)
		}
		f.roles = true
	}
	return session.Exec(ctx, "CHECKPOINT")
}

// formerSlotInterval is the polling interval of dropFormerSlot.
const formerSlotInterval = 5 * time.Second

// dropFormerSlot drops the slot that the previous agent used for this standby on the primary, once
// the standby is streaming through its new slot. The old slot would otherwise retain WAL that
// nothing needs.
func (f *bootstrapper) dropFormerSlot(name string) {
	for timectx.Sleep(f.lifetime, f.clock, formerSlotInterval) == nil {
		up := f.settings.current().Upstream
		if up.IsZero() || up.Slot == "" || up.Slot == name {
			continue
		}
		left := true
		err := f.peers.Query(f.lifetime, up, peer.Regular, func(ctx context.Context, s *client.Session) error {
			former := client.QuoteLiteral(name)
			_, err := s.Rows(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE NOT active AND slot_name ="+former+
				" AND EXISTS (SELECT FROM pg_replication_slots WHERE active AND slot_name ="+client.QuoteLiteral(up.Slot)+")")
			if err != nil {
				return err
			}
			rows, err := s.Rows(ctx, "SELECT 1 FROM pg_replication_slots WHERE slot_name ="+former)
			left = len(rows) > 0
			return err
		})
		if err == nil && !left {
			f.log.Info("dropped the previous agent's replication slot", "slot", name, "server", up.Address())
			return
		}
	}
}

// Standalone implements servercheck.Inspector.
func (i inspector) Standalone(overrides map[string]string) (map[string]string, error) {
	cfg, err := i.config.complete()
	if err != nil {
		return nil, err
	}
	files := conf.Files{Config: cfg.files(cfg.Archive.Command), Parameters: cfg.Parameters, HBA: cfg.HBA}
	return files.Standalone(overrides)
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
	return errors.Join(giveBack(cfg, configFile), process.Unlock(lock))
}

func giveBack(cfg Config, configFile string) error {
	files := conf.Files{Config: cfg.files("")}
	if err := files.GiveBack(configFile); err != nil {
		return err
	}
	pid, err := process.Running(cfg.DataDir)
	if err != nil {
		return err
	}
	if pid != 0 {
		if err := syscall.Kill(pid, syscall.SIGHUP); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("could not reload PostgreSQL configuration: %w", err)
		}
	}
	notes, err := filepath.Glob(filepath.Join(cfg.StateDir, "*.json"))
	for _, note := range notes {
		err = errors.Join(err, os.Remove(note))
	}
	return err
}
