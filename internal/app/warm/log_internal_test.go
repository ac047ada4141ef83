package warm

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestRepeatedFailuresAreLoggedOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		records := new(stored.Cluster)
		records.Leader.Holder = "a"
		records.Leader.Created = 1
		records.Failover.Value.Phase = stored.PhaseTaken
		records.Failover.Value.Winner.Node = "a"
		records.Quorum.Value.Primary.Node = "a"
		records.History.Value = stored.History{{Primary: "a"}}
		w := &Warmer{
			Server: func(context.Context, string) (*pgconn.PgConn, error) { return nil, errors.New("refused") },
			Status: func() ha.NodeStatus {
				return ha.NodeStatus{Records: records, Server: pg.Status{Role: pg.RoleStandby, Health: pg.HealthAlive, GateOpen: true}}
			},
			Settings: func() (bool, bool) { return true, false },
			Ask:      func(context.Context, ha.Peer, string, string, any, any) error { return errors.New("refused") },
			Logger:   slog.New(slog.NewTextHandler(&log, nil)),
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		w.Run(ctx)
		require.Equal(t, 1, strings.Count(log.String(), "\n"))

		log.Reset()
		for range 3 {
			require.NoError(t, w.createLoadFunctions(t.Context(), map[uint64]string{1: "shop"}))
		}
		require.Equal(t, 1, strings.Count(log.String(), "\n"))
	})
}

func TestRecountCanBeTurnedOff(t *testing.T) {
	t.Parallel()
	for _, on := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			records := new(stored.Cluster)
			records.History.Value = stored.History{{ID: 2, At: time.Now().Format(time.RFC3339)}}
			connected := false
			w := &Warmer{
				Server: func(context.Context, string) (*pgconn.PgConn, error) {
					connected = true
					return nil, errors.New("refused")
				},
				Status: func() ha.NodeStatus {
					return ha.NodeStatus{Term: 2, Records: records, Server: pg.Status{GateOpen: true}}
				},
				Analyzes: func() bool { return on },
				Logger:   slog.New(slog.DiscardHandler),
			}
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			w.Recount(ctx)
			require.Equal(t, on, connected)
		})
	}
}
