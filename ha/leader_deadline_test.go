package ha

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// heldServer is a server in the hands of a guard, of which only the deadline counts.
type heldServer struct {
	PostgresController
	mu    sync.Mutex
	told  []time.Duration // what was left, each time
	fails error
}

func (s *heldServer) SetDeadline(_ context.Context, left func() time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails != nil {
		return s.fails
	}
	s.told = append(s.told, left().Round(time.Millisecond))
	return nil
}

func (s *heldServer) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fails = err
}

// heard are the deadlines that were told since the last call.
func (s *heldServer) heard() []time.Duration {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	told := s.told
	s.told = nil
	return told
}

// keeping runs what keeps the deadline of a server for the length of a test.
func keeping(t *testing.T, server PostgresController) right {
	t.Helper()
	w := inOffice(t, 1)
	l := &leader{env: &env{cfg: NodeConfig{Postgres: server, Timing: Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler)}}}
	o := &office{warrant: w.Warrant}
	o.ctx, o.cancel = context.WithCancelCause(t.Context())
	o.asking.Go(func() { l.keepDeadline(o) })
	t.Cleanup(func() {
		w.Leave(errors.New("the test is over"))
		o.cancel(nil)
		o.asking.Wait()
	})
	return w
}

// TestUnguarded: a primary that was started by hand is reported until it has its guard again.
func TestUnguarded(t *testing.T) {
	t.Parallel()
	server := &heldServer{fails: fmt.Errorf("%w: %w", pg.ErrUnguarded, errors.ErrUnsupported)}
	w := inOffice(t, 1)
	l := &leader{env: &env{cfg: NodeConfig{Name: "a", Postgres: server, Timing: Timing{}.Defaults(), Clock: clock.New()}}, office: &office{warrant: w.Warrant}}
	require.NoError(t, l.setDeadline(t.Context(), l.office))
	require.Equal(t, []string{"PostgreSQL was started manually and is running without its guard, which would stop it if pghad is killed: pghad restart a starts it with one"}, l.warnings())
	server.fails = nil
	require.NoError(t, l.setDeadline(t.Context(), l.office))
	require.Empty(t, l.warnings())
}

func TestDeadlineMovesWithEachRenewal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &heldServer{}
		w := keeping(t, server)
		worth := w.timing.Window(10 * time.Second)
		require.Equal(t, []time.Duration{worth.Round(time.Millisecond)}, slices.Compact(server.heard()))
		for range 3 {
			time.Sleep(w.timing.RenewEvery)
			told := server.heard()
			require.NotEmpty(t, told)
			require.InDelta(t, worth, told[len(told)-1], float64(100*time.Millisecond))
		}
	})
}

func TestDeadlineFollowsMaintenanceAndPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &heldServer{}
		w := keeping(t, server)
		last := func() time.Duration {
			told := server.heard()
			require.NotEmpty(t, told)
			return told[len(told)-1]
		}
		last()
		w.Seen(true, true, nil)
		require.Equal(t, writelease.Unlimited, last(), "in maintenance nothing stops the server")
		w.Seen(true, false, nil)
		require.Less(t, last(), 10*time.Second, "and then the lease counts again")
		time.Sleep(w.timing.RenewEvery / 2)
		w.Ask(t.Context(), tellers{})
		require.InDelta(t, w.timing.Window(10*time.Second), last(), float64(time.Millisecond), "a promise is newer than the last renewal")
	})
}

func TestDeadlineIsRevokedWhenTheWarrantEndsEarly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &heldServer{}
		w := keeping(t, server)
		server.heard()
		loseLease(t, w)
		told := server.heard()
		require.NotEmpty(t, told)
		require.Zero(t, told[len(told)-1])
	})
}

func TestDeadlineIsToldAgainUntilItIsTaken(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &heldServer{fails: errors.New("the guard does not answer")}
		w := keeping(t, server)
		require.Empty(t, server.heard())
		server.fail(nil)
		time.Sleep(w.timing.RenewEvery / 2)
		require.NotEmpty(t, server.heard(), "without waiting for the next renewal")
	})
}

// A primary without which no election can be held tells its guard again and again:
// at a steady pace, whatever else moves its warrant.
func TestDeadlineOfAPrimaryThatIsAloneIsToldAtASteadyPace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &heldServer{}
		w := keeping(t, server)
		w.Settle(quorum.Config{Mode: quorum.ModeQuorum, Primary: life("a")})
		w.Poke()
		server.heard()
		const periods = 20
		for range 3 * periods {
			time.Sleep(w.timing.RenewEvery / 3)
			w.Poke() // as a promise or a look does
		}
		told := server.heard()
		require.GreaterOrEqual(t, len(told), 3*periods)
		require.LessOrEqual(t, len(told), 8*periods, "each poke and each renewal is told once, and no timer is left over")
		for _, left := range told {
			require.LessOrEqual(t, left, w.timing.Window(10*time.Second).Round(time.Millisecond), "no deadline outlasts a lease, if others are added")
		}
	})
}
