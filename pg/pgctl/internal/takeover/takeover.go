// Package takeover has the steps that move a running server from another agent to pghad, and back.
// Package conf converts its configuration files.
package takeover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
)

// slotInterval is the polling interval of FormerSlot.Drop.
const slotInterval = 5 * time.Second

// FormerSlot is the slot that the previous agent used for this standby on the primary. It retains WAL
// that nothing needs once the standby streams through its new slot.
type FormerSlot struct {
	Name     string
	Upstream func() pg.Upstream // returns the standby's current upstream
	Peers    *peer.Client
	Clock    clock.Clock
	Logger   *slog.Logger
}

// Drop drops the slot as soon as the new one is active. It retries until ctx is done.
func (f FormerSlot) Drop(ctx context.Context) {
	for timectx.Sleep(ctx, f.Clock, slotInterval) == nil {
		up := f.Upstream()
		if up.IsZero() || up.Slot == "" || up.Slot == f.Name {
			continue
		}
		left := true
		err := f.Peers.Query(ctx, up, peer.Regular, func(ctx context.Context, s *client.Session) error {
			former := client.QuoteLiteral(f.Name)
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
			f.Logger.InfoContext(ctx, "dropped the previous agent's replication slot", "slot", f.Name, "server", up.Address())
			return
		}
	}
}

// GiveBack restores the configuration files of the previous agent, reloads a running server, and deletes
// the state files. The caller must hold the lock on the state directory.
func GiveBack(cfg conf.Config, configFile string) error {
	files := conf.Files{Config: cfg}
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
