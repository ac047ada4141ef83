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

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/pg"
)

// stuckServer is a server whose start blocks before it creates a process.
type stuckServer struct {
	PostgresController
	observations int
}

func (s *stuckServer) StartPrimary(ctx context.Context, _ pg.Warrant, _ pg.SyncSetting) error {
	<-ctx.Done()
	return context.Cause(ctx)
}

func (s *stuckServer) Status(ctx context.Context) (pg.Status, error) {
	if s.observations++; s.observations > 100 {
		panic("the node polls its server in a busy loop")
	}
	return pg.Status{}, context.Cause(ctx)
}

// TestExitWhileServerIsStarting verifies that an exiting node neither waits for a start nor spins.
func TestExitWhileServerIsStarting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		stuck := &stuckServer{}
		w := newTestLease(t, 1)
		o := &activeTerm{writeLease: w.Lease}
		o.ctx, o.cancel = context.WithCancelCause(t.Context())
		l := &leader{server: &server{}, activeTerm: o, env: &env{cfg: NodeConfig{
			Postgres: stuck, Timing: Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler),
		}}}
		ctx, end := context.WithCancel(t.Context())
		time.AfterFunc(l.cfg.Timing.Observe/2, end)
		began := time.Now()
		_ = l.startPrimary(ctx, lead.View{})
		require.Equal(t, l.cfg.Timing.Observe/2, time.Since(began))
		w.Leave(errors.New("the test is over"))
		o.cancel(nil)
		o.background.Wait()
	})
}
