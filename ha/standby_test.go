package ha

import (
	"context"
	"log/slog"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// sourceServers is a controller that can only identify the servers of a source cluster.
type sourceServers struct {
	PostgresController

	primary string // the host of the primary, or ""
}

func (s *sourceServers) Identify(_ context.Context, up pg.Upstream) (pg.Remote, error) {
	return pg.Remote{Standby: up.Host != s.primary}, nil
}

// TestStandbyLeaderFindsNewPrimary verifies that a standby leader that streams from a standby of
// the source moves to a new primary within a TTL, although its stream is never interrupted.
func TestStandbyLeaderFindsNewPrimary(t *testing.T) {
	t.Parallel()
	servers, mock := &sourceServers{}, clock.NewMock()
	source := &sourceCluster{env: &env{
		cfg:      NodeConfig{Postgres: servers, Clock: mock, Timing: Timing{}.Defaults(), Logger: slog.New(slog.DiscardHandler)},
		settings: Settings{Source: []pg.Upstream{{Host: "a", Port: 5432}, {Host: "b", Port: 5432}}},
	}}
	require.Equal(t, "a", source.choose(t.Context(), "", pg.Status{}).Host)

	servers.primary = "b"
	mock.Add(source.cfg.Timing.TTL)
	streaming := pg.Status{Receiver: &pg.Receiver{State: "streaming", Host: "a", Port: 5432}}
	require.Equal(t, "b", source.choose(t.Context(), "", streaming).Host)
}

// TestPeakIncludesReceivedWAL verifies that the peak does not wait for replay. Otherwise
// promote-cluster would not notice that the WAL of a lost standby leader is missing.
func TestPeakIncludesReceivedWAL(t *testing.T) {
	t.Parallel()
	cluster := &standbyCluster{env: &env{memory: &Memory{}}}
	server := pg.Status{Role: pg.RoleStandby, Timeline: 2, Replayed: 100, Received: 200, ReceivedValid: true}
	_, peak := cluster.positions(t.Context(), server, stored.Status{}, &record.Source{})
	require.Equal(t, pg.Position{Timeline: 2, LSN: 200}, peak.Position)
}
