package ha

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/retry"
	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// server starts and stops the local PostgreSQL server and tracks its upstream. Only the loop's
// goroutine uses it.
type server struct {
	*env

	writable    bool          // the server may have been started as a primary, by any program
	promoting   bool          // a previous agent may have requested a promotion that is still running
	agentStart  time.Time     // when this agent started
	stuck       atomic.Bool   // a required stop has not succeeded, so locks are not renewed
	following   follow.Target // zero if this node has not chosen an upstream
	starts      starts
	standbySync pg.SyncSetting // the setting to use as a standby; see standbySync
	delayed     bool           // the server applies WAL with a configured delay
	unclean     int            // the number of consecutive fast shutdowns that were abandoned
	// supervise covers for the loop during a shutdown or a promotion; see Node.superviseStep.
	supervise func(ctx context.Context, how string) (_ context.Context, end func())
}

// learn updates the server's state from its status. A stopped server is assumed to keep its replay
// delay.
func (s *server) learn(status pg.Status, recorded quorum.Config) {
	s.standbySync = standbySync(recorded, s.cfg.Name)
	if status.IsStandby() {
		s.writable = false
	}
	if status.Health == pg.HealthAlive {
		hasBacklog := status.Role == pg.RoleStandby && status.Backlog() > 0
		stillDelayed := s.delayed && hasBacklog
		s.delayed = status.Delayed() || stillDelayed
	}
}

// standbySync returns synchronous_standby_names for a standby.
func standbySync(recorded quorum.Config, self string) pg.SyncSetting {
	setting := pg.SyncSetting{Method: pg.SyncAny, K: max(1, recorded.K)}
	for _, m := range recorded.D() {
		if m.Node != self {
			setting.Names = append(setting.Names, m.String())
		}
	}
	// The value is never empty. Otherwise the checkpointer of a promoted server could load the new
	// setting too late, and the first commits would not wait for any standby (rule X4 in
	// pg/pgtest).
	if len(setting.Names) == 0 {
		setting.Names = []string{"pghad!nobody"}
	}
	setting.K = min(setting.K, len(setting.Names))
	return setting
}

// clearUpstream forgets the upstream after the server was stopped, isolated or reconfigured.
func (s *server) clearUpstream() { s.following = follow.Target{} }

// mayHavePromotionDeadline reports whether the guard may still enforce the deadline that a previous
// agent set for a promotion. Such a deadline passes within one TTL.
func (s *server) mayHavePromotionDeadline() bool {
	return s.promoting && s.cfg.Clock.Since(s.agentStart) <= s.cfg.Timing.TTL
}

// errStart indicates that the server did not start as a standby.
var errStart = errors.New("could not start the server as a standby")

// stop stops the server and records that none of its processes are left.
func (s *server) stop(ctx context.Context, mode pg.StopMode) error {
	s.clearUpstream()
	err := s.cfg.Effects.run("server/stop", func() error { return s.cfg.Postgres.Stop(ctx, mode) })
	if err != nil {
		return fmt.Errorf("could not stop the server (%s): %w", mode, err)
	}
	s.stopped()
	return nil
}

// stopped records that no server process is left.
func (s *server) stopped() {
	s.writable = false
	s.promoting = false
	s.stuck.Store(false)
}

// stopWithin performs a fast shutdown, followed by an immediate shutdown if that makes no progress
// for the given time. A backend can hang in a call that the fast shutdown does not interrupt.
func (s *server) stopWithin(ctx context.Context, limit time.Duration) error {
	s.clearUpstream()
	err := s.shutDown(ctx, limit, "server/stop", func(ctx context.Context) error { return s.cfg.Postgres.Stop(ctx, pg.StopFast) })
	switch {
	case err == nil:
		s.stopped()
		s.unclean = 0
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("could not stop the server (%s): %w", pg.StopFast, err)
	}
	s.unclean++
	s.cfg.Logger.WarnContext(ctx, "fast shutdown did not finish; starting an immediate shutdown", "error", err)
	return s.stop(ctx, pg.StopImmediate)
}

// stopForCopy stops the server before its data is replaced. A rewind requires a clean shutdown, and
// recovery leads to the same shutdown again. Each attempt therefore tolerates a longer pause.
func (s *server) stopForCopy(ctx context.Context) error {
	const most = 6 // doublings
	return s.stopWithin(ctx, (s.cfg.Timing.TTL+s.cfg.Timing.ElectionTimeout)<<min(s.unclean, most))
}

// shutDown runs a call that performs a fast shutdown, until that makes no progress for the given
// time. The call must not use the loop's state.
func (s *server) shutDown(ctx context.Context, limit time.Duration, effect string, call func(context.Context) error) error {
	ctx, cancel := s.whileWorking(ctx, limit, "fast shutdown")
	defer cancel()
	return s.cfg.Effects.run(effect, func() error {
		ctx, end := s.supervise(ctx, stepShutdown)
		defer end()
		return call(ctx)
	})
}

// yield stops the primary once a standby has received all WAL, and returns the end of the WAL. The
// to argument is that standby's application name, or "" for none. If this fails or makes no progress
// for the given time, yield performs an immediate shutdown. The exception is pg.ErrNotStopped, which
// means that the server is still serving clients.
func (s *server) yield(ctx context.Context, limit time.Duration, to string) (end pg.Position, err error) {
	err = s.shutDown(ctx, limit, "server/yield", func(ctx context.Context) error {
		end, err = s.cfg.Postgres.Yield(ctx, to)
		return err
	})
	if errors.Is(err, pg.ErrNotStopped) {
		return end, err
	}
	if err != nil {
		return end, errors.Join(err, s.stop(ctx, pg.StopImmediate))
	}
	return end, s.stop(ctx, pg.StopFast) // records that no processes are left
}

// stopPrimary is like stopWithin, but disconnects the replication clients that delay the shutdown.
// A standby, a backup tool or a consumer of changes must not turn it into an immediate one.
func (s *server) stopPrimary(ctx context.Context, limit time.Duration) error {
	err := s.shutDown(ctx, limit, "server/yield", func(ctx context.Context) error {
		_, err := s.cfg.Postgres.Yield(ctx, "")
		return err
	})
	untouched := errors.Is(err, pg.ErrNotStopped) || errors.Is(err, pg.ErrNotRunning)
	if err == nil || untouched {
		return s.stopWithin(ctx, limit)
	}
	s.cfg.Logger.WarnContext(ctx, "fast shutdown did not finish; starting an immediate shutdown", "error", err)
	return s.stop(ctx, pg.StopImmediate)
}

// startStandby starts the server as a standby of up, or as an isolated standby if up is zero.
func (s *server) startStandby(ctx context.Context, up pg.Upstream) error {
	if err := s.starts.wait(s.cfg.Clock.Now()); err != nil {
		return err
	}
	if err := s.cfg.Postgres.SetSync(ctx, s.standbySync); err != nil {
		return fmt.Errorf("could not set synchronous_standby_names: %w", err)
	}
	// If recovery takes longer than the timeout, it continues in the background.
	ctx, cancel := timectx.With(ctx, s.cfg.Clock, s.cfg.Timing.ElectionTimeout, "standby startup")
	defer cancel()
	s.noteStart(pg.RoleStandby)
	err := s.cfg.Effects.run("server/start-standby", func() error { return s.cfg.Postgres.StartStandby(ctx, up) })
	if err != nil {
		err = fmt.Errorf("%w: %w", errStart, err)
	}
	s.starts.ended(err, s.cfg.Clock.Now(), s.cfg.Timing)
	if err != nil {
		return err
	}
	s.writable = false
	return nil
}

// deleteLeftoverData deletes the old data directory if this node was elected before it could do so.
func (s *server) deleteLeftoverData(ctx context.Context) error {
	if s.memory.State().Aside != rejoin.AsideGivenUp {
		return nil
	}
	return s.deleteOldData(ctx)
}

// deleteOldData deletes the old data directory after the new clone has passed its minimum recovery
// point.
func (s *server) deleteOldData(ctx context.Context) error {
	if err := safeguard.Check(safeguard.DeleteSuperseded, safeguard.Facts{State: s.memory.State()}); err != nil {
		return err
	}
	if err := s.cfg.Effects.run("rejoin/give-up", func() error { return s.cfg.Postgres.GiveUp(ctx) }); err != nil {
		return fmt.Errorf("could not delete the old data directory: %w", err)
	}
	s.cfg.Logger.InfoContext(ctx, "deleting the old data directory")
	return s.memory.Update(func(s *LocalState) { s.Aside = rejoin.AsideNone })
}

// starts is the backoff for starting the server. It applies after a few consecutive failures,
// because the cause rarely disappears quickly and each attempt costs CPU, I/O and log
// space.
type starts struct {
	failed int
	next   retry.Pause
}

// maxBackoff is the longest pause between failed attempts, as a multiple of Timing.ElectionTimeout.
const maxBackoff = follow.LongestPause

// immediateStarts is the number of attempts before the backoff begins.
const immediateStarts = follow.MaxRestarts

// backoffError repeats the error of the last attempt while the next attempt is delayed.
type backoffError string

func (e backoffError) Error() string { return string(e) }

// wait returns an error while the backoff is in effect.
func (s *starts) wait(now time.Time) error {
	if why := s.next.Reason(now); why != "" {
		return backoffError(why)
	}
	return nil
}

// ended records the result of an attempt. A timeout or cancellation is not counted as a failure,
// because recovery can take a long time.
func (s *starts) ended(err error, now time.Time, t Timing) {
	switch {
	case err == nil:
		*s = starts{}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
	default:
		s.failed++
		if s.failed >= immediateStarts {
			// Limit the backoff so that there is at least one attempt during every election.
			s.next.Grow(err.Error(), now, t.Observe, t.ElectionTimeout/2)
		}
	}
}

// slotManager maintains the replication slots of the local server, as decided by package slots.
type slotManager struct {
	*env

	state     slots.State
	trouble   lastError
	consumers *consumerManager
}

// update updates the slots if an update is due. A slot that cannot be created now is retried
// after the next observation. The upstream argument is the node that the server streams from, or "".
func (k *slotManager) update(ctx context.Context, records Records, server pg.Status, upstream string) {
	if k.isWitness() || server.NoSessions { // for a witness, see keepWAL
		return
	}
	view := slots.View{
		Now:            k.cfg.Clock.Now(),
		Every:          k.cfg.Timing.RenewEvery,
		Name:           k.cfg.Name,
		Records:        records,
		Server:         server,
		Wanted:         k.settings.Slots,
		FollowsPrimary: upstream != "" && upstream == records.Leader.Holder,
		Adopted:        k.cfg.Existing,
	}
	k.consumers.update(ctx, view)
	plan := k.state.Step(view)
	if plan.Why == "" {
		return
	}
	bounded, cancel := k.request(ctx, "updating replication slots")
	err := k.cfg.Postgres.EnsureSlots(bounded, plan.Slots)
	cancel()
	if ctx.Err() != nil {
		return
	}
	k.state.Applied(view, err)
	if k.trouble.note(err) {
		k.cfg.Logger.WarnContext(ctx, "could not update replication slots", "error", err)
	}
}

// checkSlots validates the configured permanent slots.
func checkSlots(slots []pg.Slot) error {
	seen := map[string]bool{}
	for _, slot := range slots {
		switch {
		case strings.HasPrefix(slot.Name, record.SlotPrefix):
			return fmt.Errorf("invalid replication slot %s: the prefix %s is reserved for the slots of nodes", slot.Name, record.SlotPrefix)
		case seen[slot.Name]:
			return fmt.Errorf("duplicate replication slot %s", slot.Name)
		}
		seen[slot.Name] = true
	}
	return nil
}

// ParseSlots parses a map from slot names to definitions with pg.ParseSlot, and returns the
// permanent slots sorted by name.
func ParseSlots(texts map[string]string) ([]pg.Slot, error) {
	var slots []pg.Slot
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		slot, err := pg.ParseSlot(name, texts[name])
		if err != nil {
			return nil, err
		}
		slots = append(slots, slot)
	}
	return slots, checkSlots(slots)
}
