package slots

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/pg"
)

const (
	// standbyXminRetention is how long an inactive physical slot on a standby may keep its xmin. A
	// standby forwards the xmin of its slots to the primary through hot_standby_feedback, so a slot
	// left over from a role change would otherwise block vacuum forever.
	standbyXminRetention = 10 * time.Second
	// primaryXminRetention is how long an inactive physical slot on a primary may keep its xmin. A
	// replica that reconnects within this time still finds the rows that its queries need. A
	// replica that is down, or now streams from another server, does not need those rows.
	primaryXminRetention = 5 * time.Minute
)

// releaseXmin clears the xmin of a physical slot that has been inactive for too long, so that
// vacuum can remove dead rows. The slot still retains its WAL.
func (k *Manager) releaseXmin(ctx context.Context, name string, row row) error {
	if !row.physical || row.active || !row.holdsXmin {
		delete(k.inactiveSince, name)
		return nil
	}
	since, known := k.inactiveSince[name]
	if !known {
		if k.inactiveSince == nil {
			k.inactiveSince = map[string]time.Time{}
		}
		since = k.Clock.Now()
		k.inactiveSince[name] = since
	}
	limit := primaryXminRetention
	if row.standby {
		limit = standbyXminRetention
	}
	if k.Clock.Now().Sub(since) < limit {
		return nil
	}
	delete(k.inactiveSince, name)
	err := k.Effects.Run("release dead rows", func() error { return k.sendFeedback(ctx, name, row.limit) })
	switch {
	case client.SQLState(err) == client.ObjectInUse:
		return nil // the standby has reconnected
	case err != nil:
		return fmt.Errorf("could not clear xmin, which prevents vacuum from removing dead rows: %w", err)
	}
	k.Log.Info("cleared xmin of inactive replication slot", "slot", name)
	return nil
}

// emptyFeedback is a hot standby feedback message that clears xmin. It consists of 'h', a timestamp
// and two transaction IDs with their epochs, all zero.
var emptyFeedback = append([]byte{'h'}, make([]byte, 24)...)

// sendFeedback connects to a slot as a standby would and sends emptyFeedback. The only other way to
// clear the xmin of a physical slot is to drop it, which would also release its WAL. The at
// argument must be a WAL position that the server has.
func (k *Manager) sendFeedback(ctx context.Context, slot string, at pg.LSN) error {
	conn, err := k.Stream(ctx)
	if err != nil {
		return err
	}
	defer conn.Conn().Close() //nolint:errcheck // a failed close loses no data
	if err := startStreaming(ctx, conn, slot, at); err != nil {
		return err
	}
	conn.Frontend().Send(&pgproto3.CopyData{Data: emptyFeedback})
	conn.Frontend().Send(&pgproto3.CopyDone{})
	if err := conn.Frontend().Flush(); err != nil {
		return client.WithCause(ctx, err)
	}
	return receiveUntil[*pgproto3.ReadyForQuery](ctx, conn) // the server has processed the feedback
}
