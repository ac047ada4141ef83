package ha

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/pg"
)

// slowServer is a server whose disk is too slow to tell a hang from load.
type slowServer struct {
	PostgresController
	write      time.Duration
	suspension error
}

func (slowServer) Supports(pg.Feature) bool        { return true }
func (s slowServer) Suspend(context.Context) error { return s.suspension }

func (s slowServer) CheckProgress(ctx context.Context) error {
	select {
	case <-ctx.Done():
	case <-time.After(s.write):
	}
	return nil
}

func (s slowServer) env() *env {
	return &env{cfg: NodeConfig{Postgres: s, Timing: Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler)}}
}

func TestMemberIsHealthyOnlyIfItsWriteHasFinished(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for write, want := range map[time.Duration]progress{time.Millisecond: progressMade, time.Minute: progressUnknown} {
			member := comparison{env: slowServer{write: write}.env()}
			require.Equal(t, want, member.check(t.Context()), write)
		}
	})
}

func TestMemberHangsOnlyAfterTheConfiguredTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		member := comparison{env: slowServer{}.env()}
		timing := member.cfg.Timing
		hangsAfter := func(checks int, found progress) bool {
			for range checks {
				member.note(time.Now(), found)
				time.Sleep(timing.AskEvery())
			}
			return member.answer(PromiseRequest{}).Hung
		}
		enough := int(timing.Hang/timing.AskEvery()) + 1
		require.False(t, hangsAfter(enough-1, progressNone))
		require.False(t, hangsAfter(1, progressUnknown), "a slow disk has completed a write")
		require.False(t, hangsAfter(enough-1, progressNone))
		require.True(t, hangsAfter(1, progressNone))
		time.Sleep(time.Minute)
		require.False(t, hangsAfter(1, progressNone), "nothing is known about the time between the checks")
	})
}

func TestHungPrimaryKeepsItsLockUnlessSuspended(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{nil, errors.New("a process is still running")} {
		synctest.Test(t, func(t *testing.T) {
			w := newTestLease(t, 1)
			l := &leader{env: slowServer{suspension: failure}.env()}
			term := &activeTerm{writeLease: w.Lease, heartbeat: writelease.Heartbeat{Lease: w.Lease}}
			l.enforcement(t.Context(), term).Disable()
			term.background.Wait()
			require.Equal(t, failure != nil, w.lease.Check() == nil)
		})
	}
}
