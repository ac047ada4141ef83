package pgctl

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/archive"
	"github.com/pghad/pghad/pg/pgctl/internal/slots"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// slotKeeper maintains the replication slots that the cluster requests.
type slotKeeper struct {
	*base
	archiver *archive.Archiver
	server   *server
	sessions *sessions
	keeper   slots.Manager
	logical  logicalSlots
}

func newSlotKeeper(b *base, archiver *archive.Archiver, server *server, sessions *sessions) *slotKeeper {
	return &slotKeeper{
		base:     b,
		archiver: archiver,
		server:   server,
		sessions: sessions,
		keeper: slots.Manager{
			Log:       b.log,
			Clock:     b.clock,
			Effects:   b.cfg.effects,
			TTL:       b.cfg.MemberSlotsTTL,
			Stream:    sessions.stream,
			StateFile: host.NewStateFile[slots.Requested](b.cfg.account, b.statePath("slots.json")),
		},
	}
}

func (k *slotKeeper) ensureSlots(ctx context.Context, asked []pg.Slot) error {
	if _, err := k.server.requireRunning(); err != nil {
		return err
	}
	asked, err := k.archiver.WithSlot(asked)
	if err != nil {
		return err
	}
	return k.sessions.with(ctx, &k.sessions.maintenance, func(session *client.Session) error {
		missing, err := k.keeper.Ensure(ctx, session, asked)
		return errors.Join(err, k.ensureLogical(missing))
	})
}

// ensureLogical starts creating the missing logical slots in the background, unless that is already
// in progress. While any slot is missing, it returns the error of the last completed attempt.
func (k *slotKeeper) ensureLogical(slots []pg.Slot) error {
	l := &k.logical
	l.mu.Lock()
	if len(slots) == 0 {
		l.err = nil
	}
	err := l.err
	begin := len(slots) > 0 && !l.busy
	l.busy = l.busy || begin
	l.mu.Unlock()
	if begin {
		l.work.Start(k.lifetime, func(ctx context.Context) {
			err := k.makeLogical(ctx, slots)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.busy = false
			l.err = err
		})
	}
	return err
}

func (k *slotKeeper) makeLogical(ctx context.Context, slots []pg.Slot) error {
	var errs []error
	for _, slot := range slots {
		if err := k.makeLogicalSlot(ctx, slot); err != nil && ctx.Err() == nil {
			errs = append(errs, fmt.Errorf("logical replication slot %s: %w", slot.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (k *slotKeeper) makeLogicalSlot(ctx context.Context, slot pg.Slot) error {
	s, err := k.sessions.connectTo(ctx, k.cfg.Superuser, slot.Database)
	if err != nil {
		return err
	}
	defer s.Close()
	arguments := client.QuoteLiteral(slot.Name) + ", " + client.QuoteLiteral(slot.Plugin)
	if k.cfg.version >= conf.SyncedSlotsVersion {
		arguments += ", failover => true"
	}
	return k.cfg.effects.Run("create logical slot", func() error {
		return s.Exec(ctx, "SELECT pg_create_logical_replication_slot("+arguments+")")
	})
}

// logicalSlots creates logical slots in the background. PostgreSQL must wait for all running
// transactions to create one, and that must not block other operations on the primary.
type logicalSlots struct {
	work task.Task
	mu   sync.Mutex // protects the fields below
	busy bool
	err  error // result of the last completed attempt
}
