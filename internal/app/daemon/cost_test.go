package daemon

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// TestCostOfWarningSources covers the checks of the disk, the certificates, the heartbeats and the
// store's warnings, which a warningWatch runs. Each case lasts an hour.
func TestCostOfWarningSources(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{}
	cfg.Postgres.DataDir = "/data"
	shrinking := uint64(1 << 20)
	fullDisk := func(string) (free, size uint64, _ error) {
		shrinking--
		return shrinking, 1 << 30, nil
	}
	for name, tc := range map[string]struct {
		fetch        func(check, test context.Context) ([]pg.Warning, error)
		calls, lines int
	}{
		"hangs in the kernel": {calls: 1, fetch: func(_, test context.Context) ([]pg.Warning, error) {
			<-test.Done()
			return nil, nil
		}},
		"times out": {calls: 30, fetch: func(check, _ context.Context) ([]pg.Warning, error) {
			<-check.Done()
			return nil, check.Err()
		}},
		"fails": {calls: 60, fetch: func(_, _ context.Context) ([]pg.Warning, error) {
			return nil, errors.New("refused")
		}},
		"finds a growing problem": {calls: 60, lines: 1, fetch: func(_, _ context.Context) ([]pg.Warning, error) {
			return warn.DiskSpace.Each(localnode.LowSpaceWarnings(cfg, fullDisk)...), nil
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			hour, cancel := context.WithTimeout(t.Context(), time.Hour-time.Second)
			defer cancel()
			var calls, otherCalls atomic.Int64
			faulty := warningSource{interval: time.Minute, fetch: func(ctx context.Context) ([]pg.Warning, error) {
				calls.Add(1)
				return tc.fetch(ctx, hour)
			}}
			other := warningSource{interval: time.Minute, fetch: func(context.Context) ([]pg.Warning, error) {
				otherCalls.Add(1)
				return nil, nil
			}}
			var log strings.Builder
			newWarningWatch(slog.New(slog.NewTextHandler(&log, nil)), faulty, other).run(hour)
			require.EqualValues(t, tc.calls, calls.Load(), name)
			require.EqualValues(t, 60, otherCalls.Load(), name)
			require.Equal(t, tc.lines, strings.Count(log.String(), "\n"), name)
		})
	}
}

func TestUnsavedMemberListIsLoggedOnce(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	watch := &clusterWatch{cfg: &config.Config{}, logger: slog.New(slog.NewTextHandler(&log, nil))}
	for outage := 1; outage <= 2; outage++ {
		watch.cfg.Postgres.StateDir = filepath.Join(os.DevNull, "state")
		watch.saveMembers(t.Context())
		watch.saveMembers(t.Context())
		require.Equal(t, outage, strings.Count(log.String(), "\n"))
		watch.cfg.Postgres.StateDir = t.TempDir()
		watch.saveMembers(t.Context())
	}
}
