package ha

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/role"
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
		f.server.following = follow.Pointed{Term: 7, Node: "a", Upstream: primary}
		v := observation{storeErr: errors.New("away"), data: role.DataPresent, server: pg.Status{Process: pg.ProcessStopped}}
		_, err = f.stand(t.Context(), v)
		require.NoError(t, err)
		require.Equal(t, []pg.Upstream{want}, postgres.from, "promised term %d", pledge)
	}
}
