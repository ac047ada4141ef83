package localstate_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/pg"
)

func committedAt(lsn pg.LSN) localstate.Committed {
	return localstate.Committed{Term: 1, Position: pg.Position{Timeline: 1, LSN: lsn}, Digest: "d"}
}

// stateDir is a directory with a large state whose committed position has advanced to 200.
type stateDir struct {
	t      *testing.T
	dir    string
	memory *localstate.Memory
	first  []byte // state.json before the position advanced
}

func newStateDir(t *testing.T) *stateDir {
	t.Helper()
	s := &stateDir{t: t, dir: t.TempDir()}
	s.memory = s.open()
	require.NoError(t, s.memory.Update(func(s *localstate.LocalState) { s.Remembered = strings.Repeat("history", 5000) }))
	s.first = s.read("state.json")
	require.NoError(t, s.memory.Advance(committedAt(100)))
	require.NoError(t, s.memory.Advance(committedAt(200)))
	return s
}

func (s *stateDir) open() *localstate.Memory {
	disk, err := localstate.FileDisk(s.dir)
	require.NoError(s.t, err)
	memory, err := localstate.OpenMemory(disk)
	require.NoError(s.t, err)
	return memory
}

func (s *stateDir) read(name string) []byte {
	data, err := os.ReadFile(filepath.Join(s.dir, name))
	require.NoError(s.t, err)
	return data
}

func (s *stateDir) write(name string, data []byte) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), data, 0o600))
}

func TestAdvanceWritesOnlyThePosition(t *testing.T) {
	t.Parallel()
	s := newStateDir(t)
	require.Equal(t, s.first, s.read("state.json"))
	require.Less(t, len(s.read("committed.json")), 512)
	require.Equal(t, committedAt(200), s.open().State().Committed)

	require.NoError(t, s.memory.Pledge(2, "n"))
	require.NoFileExists(t, filepath.Join(s.dir, "committed.json"))
	require.Equal(t, committedAt(200), s.open().State().Committed)
}

func TestPositionDoesNotOutliveItsState(t *testing.T) {
	t.Parallel()
	t.Run("replaced by another writer", func(t *testing.T) {
		t.Parallel()
		s := newStateDir(t)
		s.write("state.json", []byte(`{"format": 1, "pledge": 7}`))
		require.Zero(t, s.open().State().Committed)
	})
	t.Run("cleared after a restart", func(t *testing.T) {
		t.Parallel()
		s := newStateDir(t)
		require.NoError(t, s.open().Advance(localstate.Committed{}))
		require.Equal(t, s.first, s.read("state.json"))
		require.Zero(t, s.open().State().Committed)
	})
}

func TestAdvanceRestoresADeletedState(t *testing.T) {
	t.Parallel()
	s := newStateDir(t)
	require.NoError(t, os.Remove(filepath.Join(s.dir, "state.json")))
	require.NoError(t, s.memory.Advance(committedAt(300)))
	state := s.open().State()
	require.Equal(t, committedAt(300), state.Committed)
	require.NotEmpty(t, state.Remembered)
}

func TestCorruptPositionIsAnError(t *testing.T) {
	t.Parallel()
	s := newStateDir(t)
	s.write("committed.json", []byte("{"))
	disk, err := localstate.FileDisk(s.dir)
	require.NoError(t, err)
	_, err = disk.Load()
	require.ErrorContains(t, err, "committed.json")
}
