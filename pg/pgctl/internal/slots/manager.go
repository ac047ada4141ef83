package slots

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// Manager reconciles a server's replication slots with the slots that the cluster requests. It is
// not safe for concurrent use.
type Manager struct {
	Log       *slog.Logger
	Clock     clock.Clock
	Effects   host.Effects
	TTL       time.Duration             // see pgctl.Config.MemberSlotsTTL
	StateFile host.StateFile[Requested] // persists when each slot was last requested
	// Stream opens a replication connection to the server.
	Stream func(context.Context) (*pgconn.PgConn, error)

	inactiveSince map[string]time.Time // when each slot that holds an xmin was first seen inactive
}

// Ensure creates, advances and drops slots. It does not create logical slots, which can take a long
// time, but returns those that are missing.
func (k *Manager) Ensure(ctx context.Context, session *client.Session, slots []pg.Slot) (missing []pg.Slot, err error) {
	existing, err := read(ctx, session)
	if err != nil {
		return nil, err
	}
	var errs []error // a failure on one slot does not affect the others
	for _, slot := range slots {
		row, found := existing[slot.Name]
		switch {
		case slot.Absent:
			err = k.remove(ctx, session, slot, row, found)
		case slot.Logical() && !found:
			missing = append(missing, slot)
			continue
		case slot.Logical() && row.physical:
			err = errors.New("a physical slot with this name already exists; drop it, or rename the logical slot")
		case slot.Logical():
			continue
		default:
			// A slot that cannot be advanced must not also keep blocking vacuum.
			errEnsure := k.ensure(ctx, session, slot, row, found)
			errRelease := k.releaseXmin(ctx, slot.Name, row)
			err = errors.Join(errEnsure, errRelease)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("replication slot %s: %w", slot.Name, err))
		}
	}
	errs = append(errs, k.dropUnsynced(ctx, session, existing), k.dropExpired(ctx, session, slots, existing))
	return missing, errors.Join(errs...)
}

// remove drops a slot that is marked absent, provided that it is inactive, is not synchronized from
// the primary, and has the requested type.
func (k *Manager) remove(ctx context.Context, s *client.Session, slot pg.Slot, row row, found bool) error {
	inUse := row.active || row.synced
	otherType := row.physical == slot.Logical()
	if !found || inUse || otherType {
		return nil
	}
	k.Log.Warn("dropping unneeded replication slot", "slot", slot.Name)
	return k.drop(ctx, s, slot.Name)
}

// DropUnsynced drops the failover slots that are left over from when this standby was a primary.
// PostgreSQL stops synchronizing all slots if it finds a local slot that has the name of a failover
// slot but was not created by synchronization.
func (k *Manager) DropUnsynced(ctx context.Context, s *client.Session) error {
	existing, err := read(ctx, s)
	if err != nil {
		return err
	}
	return k.dropUnsynced(ctx, s, existing)
}

func (k *Manager) dropUnsynced(ctx context.Context, s *client.Session, existing map[string]row) error {
	for _, name := range slices.Sorted(maps.Keys(existing)) {
		if row := existing[name]; !row.blocksSync || row.active {
			continue
		}
		k.Log.Info("dropping logical slot created while this server was the primary, because it would block slot synchronization", "slot", name)
		if err := k.drop(ctx, s, name); err != nil {
			return fmt.Errorf("replication slot %s: %w", name, err)
		}
	}
	return nil
}

// ensure creates, re-creates or advances one physical slot.
func (k *Manager) ensure(ctx context.Context, s *client.Session, slot pg.Slot, row row, found bool) error {
	create := "SELECT pg_create_physical_replication_slot(" + client.QuoteLiteral(slot.Name) + ", true)"
	switch {
	case !found:
		return k.Effects.Run("create slot", func() error { return s.Exec(ctx, create) })
	case !row.physical:
		return errors.New("a logical slot with this name already exists; drop it, or use a different slot for this node")
	case row.active:
		return nil
	case row.lost:
		k.Log.Warn("replication slot has lost its WAL; re-creating it", "slot", slot.Name)
		if err := k.drop(ctx, s, slot.Name); err != nil {
			return err
		}
		return k.Effects.Run("create slot", func() error { return s.Exec(ctx, create) })
	}
	target := min(slot.Advance, row.limit)
	if row.restartLSN == 0 || target <= row.restartLSN {
		return nil // the slot retains no WAL or is already far enough
	}
	err := k.Effects.Run("advance slot", func() error {
		return s.Exec(ctx, "SELECT pg_replication_slot_advance("+client.QuoteLiteral(slot.Name)+", '"+target.String()+"')")
	})
	if client.SQLState(err) == client.ObjectInUse {
		return nil // the standby has reconnected
	}
	return err
}

// drop drops an inactive slot. It returns nil if the slot no longer exists or has become active.
func (k *Manager) drop(ctx context.Context, s *client.Session, name string) error {
	err := k.Effects.Run("drop slot", func() error {
		return s.Exec(ctx, "SELECT pg_drop_replication_slot("+client.QuoteLiteral(name)+")")
	})
	if state := client.SQLState(err); state == client.ObjectInUse || state == client.UndefinedObject {
		return nil
	}
	return err
}

// dropExpired records which slots are requested, and drops previously requested slots that have not
// been requested for TTL. The timestamps need not be exact, so the state file is rewritten only
// occasionally.
func (k *Manager) dropExpired(ctx context.Context, s *client.Session, requested []pg.Slot, existing map[string]row) error {
	ttl := k.TTL
	now := k.Clock.Now()
	if ttl <= 0 {
		return nil
	}
	known, _, err := k.StateFile.Read()
	if errors.Is(err, host.ErrDamaged) { // restart the TTL of every slot
		known = nil
		err = nil
	}
	if err != nil {
		return err
	}
	if known == nil {
		known = Requested{}
	}
	changed := false
	for _, slot := range requested {
		if slot.Absent {
			continue
		}
		if last, ok := known[slot.Name]; !ok || now.Sub(last) >= ttl/10 || now.Before(last) {
			known[slot.Name] = now
			changed = true
		}
	}
	for _, name := range slices.Sorted(maps.Keys(known)) {
		row, found := existing[name]
		if now.Sub(known[name]) < ttl || row.active {
			continue
		}
		if found && row.physical {
			k.Log.Warn("dropping replication slot of a removed node", "slot", name, "after", ttl)
			if err := k.drop(ctx, s, name); err != nil {
				return fmt.Errorf("replication slot %s: %w", name, err)
			}
		}
		delete(known, name)
		changed = true
	}
	if !changed {
		return nil
	}
	return k.StateFile.Write(known)
}

// Requested maps each slot name to the last time it was passed to Ensure.
type Requested map[string]time.Time
