package ha

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

type fitnessFunc func(context.Context) (pg.Fitness, error)

type checkedServer struct {
	pg.Controller

	check fitnessFunc
}

func (checkedServer) Supports(feature pg.Feature) bool { return feature == pg.FeatureFitness }

func (s checkedServer) CheckFitness(ctx context.Context, _ string, _ []string) (pg.Fitness, error) {
	return s.check(ctx)
}

// TestCostOfFitnessChecks runs ten minutes of checks that never succeed.
func TestCostOfFitnessChecks(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		check           fitnessFunc
		maxCalls, lines int
	}{
		"hangs": {func(ctx context.Context) (pg.Fitness, error) {
			<-ctx.Done()
			return pg.Fitness{}, ctx.Err()
		}, 1, 0},
		"fails":           {func(context.Context) (pg.Fitness, error) { return pg.Fitness{}, errors.New("refused") }, 150, 1},
		"finds a problem": {func(context.Context) (pg.Fitness, error) { return pg.Fitness{ConfigProblem: "a typo"}, nil }, 150, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			var (
				log   strings.Builder
				calls atomic.Int64
			)
			n := Node{env: new(env)}
			n.cfg.Clock = clock.New()
			n.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			n.cfg.Postgres = checkedServer{check: func(ctx context.Context) (pg.Fitness, error) {
				calls.Add(1)
				return tc.check(ctx)
			}}
			v := observation{server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true}}
			for range 600 {
				n.collectFitness(t.Context(), v)
				n.startFitnessCheck(t.Context(), v)
				time.Sleep(time.Second)
			}
			require.Positive(t, calls.Load(), name)
			require.LessOrEqual(t, int(calls.Load()), tc.maxCalls, name)
			require.Equal(t, tc.lines, strings.Count(log.String(), "\n"), name)
		})
	}
}
