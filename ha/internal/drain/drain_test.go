package drain_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/drain"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// server reports its oldest transaction as a function of the time since the notice.
type server struct {
	notice time.Time
	oldest func(ctx context.Context, elapsed time.Duration) (time.Duration, bool, error)
}

func (s server) OldestTransaction(ctx context.Context) (time.Duration, bool, error) {
	return s.oldest(ctx, time.Since(s.notice))
}

func TestDuration(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	openUntil := func(end time.Duration) func(context.Context, time.Duration) (time.Duration, bool, error) {
		return func(_ context.Context, elapsed time.Duration) (time.Duration, bool, error) {
			return elapsed, elapsed < end, nil
		}
	}
	for _, c := range []struct {
		name          string
		timeout, want time.Duration
		oldest        func(context.Context, time.Duration) (time.Duration, bool, error)
	}{
		{"controller cannot report transactions", 0, 400 * ms, nil},
		{"no transaction", 0, 400 * ms, openUntil(0)},
		{"transaction finishes", 0, 2000 * ms, openUntil(2000 * ms)},
		{"transaction outlasts the default timeout", 0, 4000 * ms, openUntil(time.Hour)},
		{"timeout shorter than the notice", 100 * ms, 200 * ms, openUntil(time.Hour)},
		{"timeout longer than the election timeout", time.Hour, 10000 * ms, openUntil(time.Hour)},
		{"disabled", -1, 0, openUntil(time.Hour)},
		{"clients ignore the notice", 0, 1020 * ms, func(context.Context, time.Duration) (time.Duration, bool, error) {
			return 5 * ms, true, nil
		}},
		{"query fails", 0, 4000 * ms, func(context.Context, time.Duration) (time.Duration, bool, error) {
			return 0, false, errors.New("connection refused")
		}},
		{"query hangs", 0, 4020 * ms, func(ctx context.Context, _ time.Duration) (time.Duration, bool, error) {
			<-ctx.Done()
			return 0, false, ctx.Err()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cfg := drain.Config{Timeout: c.timeout, Timing: timing.Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler)}
				cfg.Postgres = pg.Unsupported{}
				if c.oldest != nil {
					cfg.Postgres = server{time.Now(), c.oldest}
				}
				var d drain.Drain
				for !d.Step(t.Context(), cfg) {
					time.Sleep(drain.Poll)
				}
				require.Equal(t, c.want, time.Since(d.Began()))
				require.False(t, d.Active(time.Now()))
			})
		})
	}
}

// TestConfirmedDrain verifies that no fixed delay applies to clients that confirm the notice.
func TestConfirmedDrain(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		confirmed   time.Duration // when the last client confirms
		unconfirmed bool
		begin, end  time.Duration // of the only transaction
		want        time.Duration
	}{
		"no clients":                       {want: drain.Poll},
		"clients confirm":                  {confirmed: 60 * ms, want: 60 * ms},
		"a client is slow":                 {confirmed: 700 * ms, unconfirmed: true, want: 700 * ms},
		"a client never confirms":          {confirmed: time.Hour, want: 1000 * ms},
		"a load balancer does not confirm": {unconfirmed: true, want: 400 * ms},
		"another client has a transaction": {confirmed: 60 * ms, begin: 40 * ms, end: 200 * ms, want: 200 * ms},
		"a late transaction is not cut":    {confirmed: time.Hour, begin: 800 * ms, end: 3780 * ms, want: 3780 * ms},
		"a transaction is too long":        {confirmed: 60 * ms, end: time.Hour, want: 3060 * ms},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				notice := time.Now()
				cfg := drain.Config{
					Timing: timing.Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler),
					Clients: func() (bool, bool) { return time.Since(notice) < c.confirmed, c.unconfirmed },
					Postgres: server{notice, func(_ context.Context, elapsed time.Duration) (time.Duration, bool, error) {
						return elapsed - c.begin, c.begin <= elapsed && elapsed < c.end, nil
					}},
				}
				var d drain.Drain
				for !d.Step(t.Context(), cfg) {
					time.Sleep(drain.Poll)
				}
				require.Equal(t, c.want, time.Since(notice))
			})
		})
	}
}
