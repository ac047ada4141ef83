package ha

import (
	"context"
	"crypto/rand"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

type disconnectingStandby struct{ PostgresController }

func (disconnectingStandby) Follow(context.Context, pg.Upstream) error { return nil }

// TestPreservedStandbyLosesItsVote covers a standby whose WAL differs from the primary's on the same
// timeline. Its higher position would win an election without the primary's later commits.
func TestPreservedStandbyLosesItsVote(t *testing.T) {
	t.Parallel()
	disk := &stateInMemory{LocalState{Incarnation: "1", Pledge: 7}}
	memory, err := OpenMemory(disk)
	require.NoError(t, err)
	e := &env{memory: memory, cfg: NodeConfig{Name: "b", Postgres: disconnectingStandby{}, Rand: rand.Reader, Logger: slog.New(slog.DiscardHandler)}}
	f := &follower{env: e, server: &server{env: e}}
	recorded := quorum.Config{Members: []quorum.Member{e.self()}, K: 1}
	require.True(t, recorded.InD(e.self()))

	require.NoError(t, f.preserve(t.Context(), "it is ahead"))
	e.memory, err = OpenMemory(disk) // as after a restart
	require.NoError(t, err)
	require.False(t, recorded.InD(e.self()))
	require.NotEmpty(t, f.preservedReason())
	require.Equal(t, uint64(7), e.memory.State().Pledge)
}
