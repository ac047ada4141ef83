package ha

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/internal/retry"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// server is the local PostgreSQL server, as this node has started, stopped and pointed it. It
// belongs to the loop's goroutine.
type server struct {
	*env

	writable  bool           // it may have been started as a primary, by anything
	stuck     atomic.Bool    // it should be stopped and could not be: no lock is renewed
	following follow.Pointed // zero: this node has chosen no upstream
	starts    starts
	dormant   pg.SyncSetting // of a standby: see dormant
	delayed   bool           // it replays later on purpose, as far as it was seen to run
}

// seen takes an observation. A server that does not run replays as before when it runs again.
func (s *server) seen(v observation) {
	s.dormant = dormant(v.recorded(), s.cfg.Name)
	if v.server.IsStandby() {
		s.writable = false
	}
	if status := v.server; status.Health == pg.HealthAlive {
		s.delayed = status.Delayed() || s.delayed && status.Role == pg.RoleStandby && status.Backlog() > 0
	}
}

// dormant is the synchronous setting of a standby: never empty, so that a promotion cannot acknowledge
// anything before its own setting is in force (rule X4 of pg/pgtest).
func dormant(recorded quorum.Config, self string) pg.SyncSetting {
	setting := pg.SyncSetting{Method: pg.SyncAny, K: max(1, recorded.K)}
	for _, m := range recorded.D() {
		if m.Node != self {
			setting.Names = append(setting.Names, m.String())
		}
	}
	if len(setting.Names) == 0 {
		setting.Names = []string{"pghad!nobody"}
	}
	setting.K = min(setting.K, len(setting.Names))
	return setting
}

// detached says that the server was stopped, fenced, or pointed elsewhere by hand.
func (s *server) detached() { s.following = follow.Pointed{} }

// errStart marks that a server did not start as a standby.
var errStart = errors.New("start as a standby")

// stop stops the server and remembers that nothing of it is left.
func (s *server) stop(ctx context.Context, mode pg.StopMode) error {
	s.detached()
	err := s.cfg.Effects.Run("server/stop", func() error { return s.cfg.Postgres.Stop(ctx, mode) })
	if err != nil {
		return fmt.Errorf("stop (%s): %w", mode, err)
	}
	s.writable = false
	s.stuck.Store(false)
	return nil
}

// stopWithin stops the server fast, and at once if it has not ended by then: a session may hang
// in a call that no signal ends.
func (s *server) stopWithin(ctx context.Context, limit time.Duration) error {
	bounded, cancel := timectx.With(ctx, s.cfg.Clock, limit, "fast stop")
	defer cancel()
	err := s.stop(bounded, pg.StopFast)
	if err != nil && ctx.Err() == nil {
		err = s.stop(ctx, pg.StopImmediate)
	}
	return err
}

// yield stops the server when the standby that streams as to has received everything, and returns where its WAL ends. Of a
// server that has not stopped by the end of ctx nothing is left either, unless the error is pg.ErrNotStopped: then it
// serves on.
func (s *server) yield(ctx context.Context, limit time.Duration, to string) (end pg.Position, err error) {
	bounded, cancel := timectx.With(ctx, s.cfg.Clock, limit, "stop of the primary")
	defer cancel()
	err = s.cfg.Effects.Run("server/yield", func() error {
		end, err = s.cfg.Postgres.Yield(bounded, to)
		return err
	})
	if errors.Is(err, pg.ErrNotStopped) {
		return end, err
	}
	if err != nil {
		return end, errors.Join(err, s.stop(ctx, pg.StopImmediate))
	}
	return end, s.stop(ctx, pg.StopFast) // which notes that nothing of it is left
}

// startStandby starts the server as a standby of up, fenced if that is nowhere.
func (s *server) startStandby(ctx context.Context, up pg.Upstream) error {
	if err := s.starts.wait(s.cfg.Clock.Now()); err != nil {
		return err
	}
	if err := s.cfg.Postgres.SetSync(ctx, s.dormant); err != nil {
		return fmt.Errorf("synchronous setting: %w", err)
	}
	// A recovery that takes longer goes on without being waited for.
	ctx, cancel := timectx.With(ctx, s.cfg.Clock, s.cfg.Timing.ElectionTimeout, "start as a standby")
	defer cancel()
	err := s.cfg.Effects.Run("server/start-standby", func() error { return s.cfg.Postgres.StartStandby(ctx, up) })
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

// clearUp deletes the old data directory of a node that was elected before it had done that.
func (s *server) clearUp(ctx context.Context) error {
	if s.memory.State().Aside != rejoin.AsideGivenUp {
		return nil
	}
	return s.giveUp(ctx)
}

// giveUp removes the data from before a copy that has passed its floor.
func (s *server) giveUp(ctx context.Context) error {
	if err := safeguard.Check(safeguard.DeleteSuperseded, safeguard.Facts{State: s.memory.State()}); err != nil {
		return err
	}
	if err := s.cfg.Effects.Run("rejoin/give-up", func() error { return s.cfg.Postgres.GiveUp(ctx) }); err != nil {
		return fmt.Errorf("give up the data from before the copy: %w", err)
	}
	s.cfg.Logger.InfoContext(ctx, "deleting the old data directory")
	return s.memory.Update(func(s *LocalState) { s.Aside = rejoin.AsideNone })
}

// starts are the attempts to start the server that have failed one after another. After the
// first few there are pauses, which grow: what keeps a server from starting is seldom gone a
// moment later, and each attempt costs processor, disk and lines in the log.
type starts struct {
	failed int
	next   retry.Pause
}

// longestSetback is the longest pause between two attempts that came to nothing, in Timing.ElectionTimeout.
const longestSetback = follow.LongestPause

// promptStarts is how many attempts there are without a pause.
const promptStarts = follow.MaxRestarts

// laterError is the error of the last start, while the next one waits.
type laterError string

func (e laterError) Error() string { return string(e) }

// wait returns an error while the server is not to be started.
func (s *starts) wait(now time.Time) error {
	if why := s.next.Reason(now); why != "" {
		return laterError(why)
	}
	return nil
}

// ended counts an attempt. One that was cut off says nothing: recovery can take long.
func (s *starts) ended(err error, now time.Time, t Timing) {
	switch {
	case err == nil:
		*s = starts{}
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
	default:
		if s.failed++; s.failed >= promptStarts {
			// Each election is long enough for one.
			s.next.Grow(err.Error(), now, t.Observe, t.ElectionTimeout/2)
		}
	}
}
