package reach

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// fakeAccess is an AccessKeeper whose connections can be made to fail.
type fakeAccess struct {
	mu     sync.Mutex
	broken map[string]bool // by host; "" is the local replication role
	checks int
	tries  int
	rewind []string
}

func (k *fakeAccess) fails(host string) error {
	if k.broken[host] {
		return errors.New("password not accepted")
	}
	return nil
}

func (k *fakeAccess) KeepAccess(context.Context) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.checks++
	return k.fails("")
}

func (k *fakeAccess) TryAccess(_ context.Context, up pg.Upstream, rewind bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tries++
	if rewind {
		k.rewind = append(k.rewind, up.Host)
	}
	return k.fails(up.Host)
}

func (k *fakeAccess) set(host string, broken bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.broken[host] = broken
}

// count returns the number of connection attempts.
func (k *fakeAccess) count() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tries
}

func accessOf(keeper AccessKeeper, log *bytes.Buffer) *Access {
	return &Access{Keeper: keeper, Timing: timing.Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.NewTextHandler(log, nil))}
}

// TestStandbyWarnsAboutFailedConnections verifies that a standby warns about nodes that it has been
// unable to connect to for a while.
func TestStandbyWarnsAboutFailedConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		postgres := &fakeAccess{broken: map[string]bool{"c": true}}
		a := accessOf(postgres, &log)
		targets := []Target{{Node: "b", Server: pg.Upstream{Host: "b"}, Primary: true}, {Node: "c", Server: pg.Upstream{Host: "c"}}}
		ctx, end := context.WithCancel(t.Context())
		var wait sync.WaitGroup
		wait.Go(func() { a.Watch(ctx) })
		follow := func(d time.Duration) {
			for range int(d / a.Timing.Observe) {
				a.SetTargets(ctx, targets)
				time.Sleep(a.Timing.Observe)
			}
		}
		follow(2 * a.Timing.TTL)
		require.Empty(t, a.Warnings(), "no warning during the grace period")
		follow(time.Minute)
		require.Equal(t, []string{"this node would be unable to follow c: password not accepted"}, a.Warnings())
		require.Equal(t, []string{"c"}, a.CannotFollow())
		time.Sleep(time.Minute)
		require.Equal(t, []string{"c"}, a.CannotFollow(), "the evidence outlasts an election")
		postgres.set("c", false)
		follow(time.Minute)
		require.Empty(t, a.CannotFollow())
		require.Empty(t, a.Warnings())
		before := postgres.count()
		follow(time.Hour)
		require.LessOrEqual(t, postgres.count()-before, 30+120+2, "too many connection attempts")
		time.Sleep(5 * time.Minute) // the node has stopped following
		before = postgres.count()
		time.Sleep(time.Hour)
		require.Equal(t, before, postgres.count())
		end()
		wait.Wait()
		require.NotContains(t, postgres.rewind, "c", "the rewind connection is tested only for the primary")
		require.Equal(t, 2, strings.Count(log.String(), "\n"), "expected one line at the start and one at the end: %s", log.String())
	})
}

// TestRoleIsChecked verifies that a new primary checks the replication role immediately, and rarely
// after that.
func TestRoleIsChecked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		postgres := &fakeAccess{broken: map[string]bool{"": true}}
		a := accessOf(postgres, &log)
		serves := func(d time.Duration) {
			for range int(d / a.Timing.Observe) {
				a.Keep(t.Context(), pg.Status{Generation: 3, Role: pg.RolePrimary})
				time.Sleep(a.Timing.Observe)
			}
		}
		serves(a.Timing.Observe)
		require.Equal(t, []string{"password not accepted"}, a.Warnings())
		postgres.set("", false)
		serves(a.Timing.TTL)
		require.Empty(t, a.Warnings())
		before := postgres.checks
		serves(time.Hour)
		require.LessOrEqual(t, postgres.checks-before, 2*60)
		require.Equal(t, 2, strings.Count(log.String(), "\n"), log.String())
	})
}
