package ha

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/pg"
)

// guardedServer records the deadlines that are sent to its guard.
type guardedServer struct {
	PostgresController
	mu       sync.Mutex
	reported []time.Duration // the remaining time in each deadline
	fails    error
}

func (s *guardedServer) SetDeadline(_ context.Context, left func() time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fails != nil {
		return s.fails
	}
	s.reported = append(s.reported, left().Round(time.Millisecond))
	return nil
}

func (s *guardedServer) fail(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fails = err
}

// takeDeadlines returns the deadlines that were sent since the last call.
func (s *guardedServer) takeDeadlines() []time.Duration {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	reported := s.reported
	s.reported = nil
	return reported
}

// runKeepDeadline runs keepDeadline for the duration of a test.
func runKeepDeadline(t *testing.T, server PostgresController) testLease {
	t.Helper()
	w := newTestLease(t, 1)
	g := &guardDeadline{env: &env{cfg: NodeConfig{Postgres: server, Timing: Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler)}}}
	var background sync.WaitGroup
	background.Go(func() { g.keepDeadline(context.WithoutCancel(t.Context()), w.Lease) })
	t.Cleanup(func() {
		w.Leave(errors.New("the test is over"))
		background.Wait()
	})
	return w
}

// TestUnguardedPrimaryCausesWarning verifies that a manually started primary causes a warning until
// it has a guard again.
func TestUnguardedPrimaryCausesWarning(t *testing.T) {
	t.Parallel()
	server := &guardedServer{fails: fmt.Errorf("%w: %w", pg.ErrUnguarded, errors.ErrUnsupported)}
	w := newTestLease(t, 1)
	g := &guardDeadline{env: &env{cfg: NodeConfig{Name: "a", Postgres: server, Timing: Timing{}.Defaults(), Clock: clock.New()}}}
	require.NoError(t, g.setDeadline(t.Context(), w.Lease))
	require.Equal(t, []string{"PostgreSQL was started manually and is running without its guard, so it would keep running if pghad were killed; run pghad restart a to start it with a guard"}, g.warnings())
	server.fails = nil
	require.NoError(t, g.setDeadline(t.Context(), w.Lease))
	require.Empty(t, g.warnings())
}

func TestMissingGuardIsLoggedOnce(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		server   PostgresController
		warnings int
	}{
		{&guardedServer{fails: errors.ErrUnsupported}, 1},
		{&guardedServer{}, 0},
	} {
		var log strings.Builder
		cfg := NodeConfig{Postgres: tt.server, Timing: Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.NewTextHandler(&log, nil))}
		g := &guardDeadline{env: &env{cfg: cfg}}
		lease := newTestLease(t, 1).Lease
		for range 2 {
			require.NoError(t, g.setDeadline(t.Context(), lease))
		}
		require.Equal(t, tt.warnings, strings.Count(log.String(), "level=WARN"))
	}
}

func TestDeadlineMovesWithEachRenewal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &guardedServer{}
		w := runKeepDeadline(t, server)
		worth := w.timing.Window(10 * time.Second)
		require.Equal(t, []time.Duration{worth.Round(time.Millisecond)}, slices.Compact(server.takeDeadlines()))
		for range 3 {
			time.Sleep(w.timing.RenewEvery)
			reported := server.takeDeadlines()
			require.NotEmpty(t, reported)
			require.InDelta(t, worth, reported[len(reported)-1], float64(100*time.Millisecond))
		}
	})
}

func TestDeadlineFollowsMaintenanceAndPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &guardedServer{}
		w := runKeepDeadline(t, server)
		last := func() time.Duration {
			reported := server.takeDeadlines()
			require.NotEmpty(t, reported)
			return reported[len(reported)-1]
		}
		last()
		w.Seen(true, true, nil)
		require.Equal(t, writelease.Unlimited, last(), "the server has no deadline in maintenance mode")
		w.Seen(true, false, nil)
		require.Less(t, last(), 10*time.Second, "the lease applies again after maintenance mode")
		time.Sleep(w.timing.RenewEvery / 2)
		w.Ask(t.Context(), fakePeers{})
		require.InDelta(t, w.timing.Window(10*time.Second), last(), float64(time.Millisecond), "a promise extends the deadline beyond the last renewal")
	})
}

func TestDeadlineIsRevokedWhenTheLeaseEndsEarly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &guardedServer{}
		w := runKeepDeadline(t, server)
		server.takeDeadlines()
		loseLease(t, w)
		reported := server.takeDeadlines()
		require.NotEmpty(t, reported)
		require.Zero(t, reported[len(reported)-1])
	})
}

func TestDeadlineIsResentAfterFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &guardedServer{fails: errors.New("the guard does not answer")}
		w := runKeepDeadline(t, server)
		require.Empty(t, server.takeDeadlines())
		server.fail(nil)
		time.Sleep(w.timing.RenewEvery / 2)
		require.NotEmpty(t, server.takeDeadlines(), "the deadline must be resent before the next renewal")
	})
}

// A primary whose vote is required for every election resends the deadline at a constant rate,
// regardless of other changes to its write lease.
func TestLonePrimaryResendsDeadlineAtConstantRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := &guardedServer{}
		w := runKeepDeadline(t, server)
		w.Settle(quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a")})
		w.Notify()
		server.takeDeadlines()
		const periods = 20
		for range 3 * periods {
			time.Sleep(w.timing.RenewEvery / 3)
			w.Notify() // as a promise or an observation would
		}
		reported := server.takeDeadlines()
		require.GreaterOrEqual(t, len(reported), 3*periods)
		require.LessOrEqual(t, len(reported), 8*periods, "each notification and renewal must send one deadline and leave no extra timer")
		for _, left := range reported {
			require.LessOrEqual(t, left, w.timing.Window(10*time.Second).Round(time.Millisecond), "a deadline must not exceed the lease, because members may be added")
		}
	})
}

func testMember(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// fakePeers gives promises for all members except those in the map, which do not respond.
type fakePeers map[string]bool

func (silent fakePeers) AskPromise(ctx context.Context, peer Peer, ask PromiseRequest) (Promise, error) {
	if silent[peer.Name] {
		<-ctx.Done()
		return Promise{}, errors.New("no answer")
	}
	return Promise{Given: true, Member: ask.Member}, nil
}

// testLease is a write lease together with its underlying lock lease.
type testLease struct {
	*writelease.Lease
	lease  *lock.Lease
	timing leasing.Timing
}

// newTestLease returns a write lease for a quorum with the members b and c and the given k.
func newTestLease(t *testing.T, k int) testLease {
	t.Helper()
	store := memory.New(memory.Config{Clock: clock.New()})
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store.Client("a"), Clock: clock.New()})
	require.NoError(t, err)
	lease, err := locker.TryAcquire(t.Context(), "/leader", []byte("a"))
	require.NoError(t, err)
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a"), Members: []quorum.Member{testMember("b"), testMember("c")}, K: k}
	w := writelease.New(locker, lease, recorded, PromiseRequest{Term: 7, Nonce: "x", Primary: testMember("a"), For: 10 * time.Second}, 0)
	w.Seen(true, false, []Peer{{Name: "b", APIURL: "b"}, {Name: "c", APIURL: "c"}})
	t.Cleanup(func() { require.NoError(t, locker.Close(context.WithoutCancel(t.Context()))) })
	return testLease{w, lease, leasing.LockerOf(locker).Timing()}
}

// loseLease ends the lock lease, as a store outage eventually would.
func loseLease(t *testing.T, w testLease) {
	t.Helper()
	require.NoError(t, w.lease.Release(t.Context()))
}

// A previous agent may have died before it gave the guard a deadline. The server then stays a
// standby, and nothing else would end the wait.
func TestMaintenanceWaitsOneTTLForAnOrphanedPromotion(t *testing.T) {
	t.Parallel()
	local, err := OpenMemory(&stateInMemory{LocalState{Incarnation: "1", Maintenance: true}})
	require.NoError(t, err)
	clk := clock.NewMock()
	cfg := NodeConfig{Timing: Timing{}.Defaults(), Clock: clk}
	e := &env{memory: local, cfg: cfg}
	l := &leader{env: e, server: &server{env: e, promoting: true, agentStart: clk.Now()}}
	standby := pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby}

	require.False(t, l.inMaintenance(standby))
	clk.Add(cfg.Timing.TTL + time.Second)
	require.True(t, l.inMaintenance(standby))
}
