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

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// stuckServer is a server whose start blocks before it creates a process.
type stuckServer struct {
	PostgresController
	observations int
}

func (*stuckServer) SetDeadline(context.Context, func() time.Duration) error { return nil }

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
		e := &env{cfg: NodeConfig{
			Postgres: stuck, Timing: Timing{}.Defaults(), Clock: clock.New(), Logger: slog.New(slog.DiscardHandler),
		}}
		l := &leader{env: e, server: &server{}, guard: &guardDeadline{env: e}, activeTerm: o}
		ctx, end := context.WithCancel(t.Context())
		time.AfterFunc(l.cfg.Timing.Observe/2, end)
		began := time.Now()
		_ = l.startPrimary(ctx, observation{}, pg.SyncSetting{})
		require.Equal(t, l.cfg.Timing.Observe/2, time.Since(began))
		w.Leave(errors.New("the test is over"))
		o.cancel(nil)
		o.background.Wait()
	})
}

func TestNodesWithoutRecord(t *testing.T) {
	t.Parallel()
	rec := stored.Quorum{Version: 13, Nonce: "n", Primary: quorum.Member{Node: "a", Incarnation: "1"}}
	primary := LocalState{SeenQuorum: 13, SeenQuorumNonce: "n"}
	host := func(name, incarnation string, version uint64, nonce string) stored.Host {
		h := stored.Host{
			Name:  name,
			Value: stored.Member{Incarnation: incarnation, SeenQuorum: version, SeenQuorumNonce: nonce},
		}
		return h
	}
	inForce := pg.SyncSetting{Method: pg.SyncAny, K: 2, Names: []string{"b.1", "c.1", "d.1"}}
	b, c := host("b", "1", 13, "n"), host("c", "1", 14, "m")
	for name, test := range map[string]struct {
		inForce pg.SyncSetting
		primary LocalState
		others  []stored.Host
		want    []string
	}{
		"all":                             {inForce, primary, []stored.Host{b, c, host("d", "1", 13, "n")}, nil},
		"k+1 nodes":                       {inForce, primary, []stored.Host{b, c, host("d", "1", 12, "n")}, nil},
		"one too few":                     {inForce, primary, []stored.Host{b, host("c", "1", 12, "n"), host("d", "1", 12, "n")}, []string{"c", "d"}},
		"same version with another nonce": {inForce, primary, []stored.Host{b, host("c", "1", 13, "x")}, []string{"c"}},
		"nodes that are down":             {inForce, primary, []stored.Host{b}, nil},
		"another incarnation":             {inForce, primary, []stored.Host{b, host("c", "2", 12, "n")}, nil},
		"node that publishes no version":  {inForce, primary, []stored.Host{b, host("c", "1", 0, "")}, nil},
		"node not in the setting":         {inForce, primary, []stored.Host{b, host("e", "1", 12, "n")}, nil},
		"the primary itself":              {inForce, LocalState{SeenQuorum: 12}, []stored.Host{b, c}, []string{"a"}},
		"dummy names":                     {pg.SyncSetting{Method: pg.SyncFirst, K: 1, Names: []string{"pghad!adoption", "b.1"}}, primary, []stored.Host{host("b", "1", 12, "n")}, []string{"b"}},
		"primary without standbys":        {pg.SyncSetting{}, primary, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			require.Equal(t, test.want, nodesWithoutRecord(rec, test.inForce, test.primary, test.others))
		})
	}
}

// TestWideningWaitIsBounded verifies that the wait for other nodes to save a quorum record has a
// time limit, and that each new record starts a new wait.
func TestWideningWaitIsBounded(t *testing.T) {
	t.Parallel()
	began := time.Unix(1, 0)
	var w widening
	rec := stored.Quorum{Version: 13}
	require.Empty(t, w.hold(rec, nil, began, time.Second))
	require.Equal(t, "waiting for b, c to save quorum version 13", w.hold(rec, []string{"b", "c"}, began.Add(999*time.Millisecond), time.Second))
	require.True(t, w.waits)
	require.Empty(t, w.hold(rec, []string{"b", "c"}, began.Add(time.Second), time.Second))
	require.False(t, w.waits)
	rec.Version++
	require.NotEmpty(t, w.hold(rec, []string{"b"}, began.Add(time.Second), time.Second))
}
