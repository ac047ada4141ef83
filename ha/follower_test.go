package ha

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// startedStandby records the upstream of every start.
type startedStandby struct {
	PostgresController

	from []pg.Upstream
}

func (s *startedStandby) SetSync(context.Context, pg.SyncSetting) error { return nil }

func (s *startedStandby) StartStandby(_ context.Context, up pg.Upstream) error {
	s.from = append(s.from, up)
	return nil
}

type stateInMemory struct{ state LocalState }

func (d *stateInMemory) Load() (LocalState, error) { return d.state, nil }

func (d *stateInMemory) Save(state LocalState) error {
	d.state = state
	return nil
}

// TestVoterDoesNotResumeFollowing covers a node that voted but still remembers its former upstream.
// While the store is unavailable, it may restart its server as a standby of that upstream only if
// it has not promised a newer term. Otherwise it would receive WAL after its vote.
func TestVoterDoesNotResumeFollowing(t *testing.T) {
	t.Parallel()
	primary := pg.Upstream{Host: "a", Port: 5432, Name: "b.1", Slot: "pghad_b"}
	for pledge, want := range map[uint64]pg.Upstream{7: primary, 8: {}} {
		memory, err := OpenMemory(&stateInMemory{LocalState{Incarnation: "1", Pledge: pledge}})
		require.NoError(t, err)
		postgres := &startedStandby{}
		e := &env{memory: memory, cfg: NodeConfig{
			Name: "b", Postgres: postgres, Clock: clock.NewMock(), Timing: Timing{}.Defaults(), Logger: slog.New(slog.DiscardHandler),
		}}
		f := &follower{env: e, server: &server{env: e}}
		f.server.following = follow.Target{Term: 7, Node: "a", Upstream: primary}
		v := observation{storeErr: errors.New("away"), data: role.DataPresent, server: pg.Status{Process: pg.ProcessStopped}}
		_, err = f.serveReads(t.Context(), v)
		require.NoError(t, err)
		require.Equal(t, []pg.Upstream{want}, postgres.from, "promised term %d", pledge)
	}
}

// TestTargets verifies that a standby tests its connections only to other nodes whose servers are
// running.
func TestTargets(t *testing.T) {
	t.Parallel()
	f := &follower{env: &env{memory: &Memory{}, cfg: NodeConfig{Name: "a", Clock: clock.NewMock()}}}
	records := Records{Alive: []string{"a", "b", "c"}}
	for _, name := range []string{"a", "b", "c", "d"} {
		member := stored.Member{Format: 1, State: stateStreaming}
		member.SetAddress(name, 5432)
		records.Members = append(records.Members, stored.Host{Name: name, Rec: record.Rec[stored.Member]{Value: member}})
	}
	targets := f.targets(records, followedTerm{Primary: "b"})
	require.Len(t, targets, 2)
	require.Equal(t, "b", targets[0].Node)
	require.True(t, targets[0].Primary)
	require.Equal(t, "c", targets[1].Server.Host)
	require.False(t, targets[1].Primary)
}

// TestRepeatedCopyFailuresAreLoggedOnce verifies that a series of failed copies produces only two
// log messages: one for the first failure and one when copying works again.
func TestRepeatedCopyFailuresAreLoggedOnce(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	clk, broken := clock.NewMock(), errors.New("broken pipe")
	f := &follower{env: &env{cfg: NodeConfig{
		Clock: clk, Wall: clk.Now, Timing: Timing{}.Defaults(), Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}}}
	for range 6 {
		err := f.copyFailed(t.Context(), follow.Failure{How: follow.Rewind, From: "a", Err: broken})
		require.ErrorIs(t, err, broken)
		require.ErrorAs(t, err, &loggedError{})
	}
	require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
	require.Contains(t, log.String(), "level=WARN")
	f.resetCopyFailures(t.Context())
	f.resetCopyFailures(t.Context())
	require.Equal(t, 2, strings.Count(log.String(), "\n"), log.String())
	require.Contains(t, log.String(), "failed=6")
}

func TestProgressOfCopy(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	for _, tc := range []struct {
		done, total uint64
		left        time.Duration
		percent     int
	}{
		{25 << 20, 100 << 20, 3 * time.Minute, 25},
		{100 << 20, 100 << 20, 0, 100},
		{110 << 20, 100 << 20, 0, 100}, // the data has grown
		{5 << 20, 0, 0, 100},
	} {
		p := progressOf(pg.Copying{How: "clone", From: "a:5432", Since: now.Add(-time.Minute), Done: tc.done, Total: tc.total}, now)
		require.Equal(t, record.Duration(tc.left), p.Left)
		require.Equal(t, tc.percent, p.Percent())
	}
	require.Zero(t, record.Progress{}.Percent())
}

// fillingDisk has room for a second copy of the data when it is asked, but no longer when it copies.
type fillingDisk struct{ PostgresController }

func (fillingDisk) Stop(context.Context, pg.StopMode) error { return nil }

func (fillingDisk) CanRetain(context.Context) error { return nil }

func (fillingDisk) Retain(context.Context, string, bool) (string, error) { return "", pg.ErrDiskFull }

func TestPreservedDataIsReplacedWithoutCopyOnlyByConsent(t *testing.T) {
	t.Parallel()
	for withoutCopy, want := range map[bool]error{false: pg.ErrDiskFull, true: nil} {
		e := &env{memory: &Memory{}, cfg: NodeConfig{
			Postgres: fillingDisk{}, Clock: clock.NewMock(), Timing: Timing{}.Defaults(), Logger: slog.New(slog.DiscardHandler),
		}}
		unsupervised := func(ctx context.Context, _ string) (context.Context, func()) { return ctx, func() {} }
		f := &follower{env: e, server: &server{env: e, supervise: unsupervised}, preserved: "it is ahead", withoutCopy: withoutCopy}
		c := copyCommand{facts: safeguard.Facts{Ordered: true, Data: safeguard.Data{Present: true}}}
		may, err := f.mayDiscard(t.Context(), Records{}, follow.View{}, &c)
		require.NoError(t, err)
		require.True(t, may)
		require.ErrorIs(t, f.retain(t.Context(), c), want)
	}
}
