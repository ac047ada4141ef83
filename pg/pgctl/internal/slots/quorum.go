package slots

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// QuorumSlotState is a desired state of pg.QuorumSlot.
type QuorumSlotState int

const (
	QuorumSlotAbsent QuorumSlotState = iota
	// QuorumSlotIdle retains no WAL, so nothing can invalidate the slot. It must exist nevertheless,
	// because before PostgreSQL 17.7 parallel queries fail if synchronized_standby_slots names a
	// missing slot.
	QuorumSlotIdle
	// QuorumSlotUsable keeps any position that was confirmed earlier.
	QuorumSlotUsable
)

// EnsureQuorumSlot creates, re-creates or drops pg.QuorumSlot.
func (k *Manager) EnsureQuorumSlot(ctx context.Context, s *client.Session, want QuorumSlotState) error {
	existing, err := read(ctx, s)
	if err != nil {
		return err
	}
	row, found := existing[pg.QuorumSlot]
	idle := !row.active && row.restartLSN == 0
	mustRecreate := row.lost || want == QuorumSlotIdle && !idle
	mustDrop := want == QuorumSlotAbsent || mustRecreate
	if found && mustDrop {
		// The walsender of a connection that was just closed may not have exited yet.
		err = s.Exec(ctx, "SELECT pg_terminate_backend(active_pid, 1000) FROM pg_replication_slots WHERE active AND slot_name = '"+pg.QuorumSlot+"'")
		// An inactive slot can be dropped even if that has failed, and drop leaves an active one alone.
		err = errors.Join(err, k.drop(ctx, s, pg.QuorumSlot))
		found = false
	}
	if err == nil && !found && want != QuorumSlotAbsent {
		// The slot must not reserve WAL. That would set it to the last checkpoint, which the quorum may
		// not have.
		err = k.Effects.Run("create slot", func() error {
			return s.Exec(ctx, "SELECT pg_create_physical_replication_slot('"+pg.QuorumSlot+"', false)")
		})
	}
	if err != nil {
		return fmt.Errorf("replication slot %s: %w", pg.QuorumSlot, err)
	}
	return nil
}

const (
	// confirmInterval is the minimum time between two samples. It bounds the cost under load, and is
	// about the delay that consumers see.
	confirmInterval = 20 * time.Millisecond
	// idleInterval is the maximum time between two messages. It must be below wal_sender_timeout.
	idleInterval = time.Second
)

// Confirm holds pg.QuorumSlot on a replication connection and keeps it at the confirmed position
// that the sample function returns. It runs until ctx is done or an error occurs.
//
// pg_replication_slot_advance would need no connection, but PostgreSQL logs a warning whenever a
// consumer waits for an inactive slot. The stream also shows when there is new WAL to confirm.
func Confirm(ctx context.Context, clk clock.Clock, conn *pgconn.PgConn, sample func(context.Context) (confirmed, flushed pg.LSN, err error)) error {
	confirmed, flushed, err := sample(ctx)
	if err != nil {
		return err
	}
	if err := startStreaming(ctx, conn, pg.QuorumSlot, flushed); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var reader sync.WaitGroup
	defer reader.Wait()
	defer cancel(nil)
	socket := conn.Conn()
	newWAL := make(chan struct{}, 1)
	context.AfterFunc(ctx, func() { _ = socket.Close() }) // interrupts the reader
	reader.Go(func() {
		for buffer := make([]byte, 256<<10); ; { // the content is irrelevant
			if _, err := socket.Read(buffer); err != nil {
				cancel(fmt.Errorf("the server closed the replication connection: %w", err))
				return
			}
			select {
			case newWAL <- struct{}{}:
			default:
			}
		}
	})
	for {
		if _, err := socket.Write(statusUpdate(confirmed)); err != nil {
			return client.WithCause(ctx, err)
		}
		if err := timectx.Sleep(ctx, clk, confirmInterval); err != nil {
			return err
		}
		if confirmed >= flushed {
			timer := clk.Timer(idleInterval)
			select {
			case <-newWAL:
			case <-timer.C:
			case <-ctx.Done():
			}
			timer.Stop()
		}
		before := confirmed
		if confirmed, flushed, err = sample(ctx); err != nil {
			return err
		}
		confirmed = max(confirmed, before) // a standby that disconnects keeps its WAL
	}
}

// statusUpdate encodes a standby status update: 'r', the written, flushed and applied positions, a
// timestamp, and whether a reply is requested. The server ignores a position of zero.
func statusUpdate(at pg.LSN) []byte {
	data := []byte{'r'}
	for range 3 {
		data = binary.BigEndian.AppendUint64(data, uint64(at))
	}
	message, _ := (&pgproto3.CopyData{Data: append(data, make([]byte, 9)...)}).Encode(nil) // fails only for a huge message
	return message
}
