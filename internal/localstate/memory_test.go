package localstate_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/pg"
)

func TestFileDiskKeepsState(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "state")
	disk, err := localstate.FileDisk(dir)
	require.NoError(t, err)
	state, err := disk.Load()
	require.NoError(t, err)
	require.Zero(t, state)

	want := localstate.LocalState{
		SystemID: "77", Incarnation: "1f3c", Pledge: 8, PledgeNonce: "n", SeenQuorum: 12,
		Published: pg.Position{Timeline: 3, LSN: 0x5000148}, Floor: pg.Position{Timeline: 4, LSN: 1},
	}
	require.NoError(t, disk.Save(want))
	again, err := localstate.FileDisk(dir)
	require.NoError(t, err)
	got, err := again.Load()
	require.NoError(t, err)
	want.Format = got.Format
	require.Equal(t, want, got)

	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1, "no temporary file is left")
}

func TestFileDiskRejectsUnreadableState(t *testing.T) {
	t.Parallel()
	for name, content := range map[string]string{
		"truncated":    `{"format": 1, "pledge`,
		"newer format": `{"format": 99, "pledge": 8}`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(filepath.Join(dir, "state.json"), []byte(content), 0o600))
			disk, err := localstate.FileDisk(dir)
			require.NoError(t, err)
			_, err = localstate.OpenMemory(disk)
			require.ErrorContains(t, err, "state.json")
		})
	}
}

// TestFileDiskErrorIsStable verifies that a repeated failure has the same message, because the log
// deduplicates errors by their text.
func TestFileDiskErrorIsStable(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "state")
	disk, err := localstate.FileDisk(dir)
	require.NoError(t, err)
	require.NoError(t, os.Remove(dir))
	for range 2 {
		require.EqualError(t, disk.Save(localstate.LocalState{}), "open "+filepath.Join(dir, "state.json")+": no such file or directory")
	}
}

func TestMemoryIsDurableBeforeItChanges(t *testing.T) {
	t.Parallel()
	disk := &failingDisk{}
	memory, err := localstate.OpenMemory(disk)
	require.NoError(t, err)
	require.NoError(t, memory.Update(func(s *localstate.LocalState) { s.Pledge = 8 }))
	require.Equal(t, uint64(8), disk.saved.Pledge)

	disk.err = errors.New("disk full")
	require.ErrorIs(t, memory.Update(func(s *localstate.LocalState) { s.Pledge = 9 }), disk.err)
	require.Equal(t, uint64(8), memory.State().Pledge, "a promised term must not take effect unless it was saved")

	require.ErrorIs(t, memory.Update(func(s *localstate.LocalState) { s.Pledge = 9 }), localstate.ErrNotSaved)

	disk.err = nil
	require.Error(t, memory.Update(func(s *localstate.LocalState) { s.Pledge = 7 }), "the promised term must never decrease")
	require.Equal(t, uint64(8), disk.saved.Pledge)
}

type failingDisk struct {
	saved localstate.LocalState
	err   error
}

func (d *failingDisk) Load() (localstate.LocalState, error) { return d.saved, nil }

func (d *failingDisk) Save(state localstate.LocalState) error {
	if d.err == nil {
		d.saved = state
	}
	return d.err
}

func TestPledgeOnlyGoesForward(t *testing.T) {
	t.Parallel()
	disk, err := localstate.FileDisk(t.TempDir())
	require.NoError(t, err)
	memory, err := localstate.OpenMemory(disk)
	require.NoError(t, err)
	require.NoError(t, memory.Pledge(7, "x"))
	require.NoError(t, memory.Pledge(7, "x"), "repeating a promise is allowed")
	require.ErrorIs(t, memory.Pledge(7, "y"), localstate.ErrPledged, "the same ID with another nonce is a different election")
	require.ErrorIs(t, memory.Pledge(6, "z"), localstate.ErrPledged)
	require.NoError(t, memory.Pledge(8, "z"))

	kept, err := disk.Load()
	require.NoError(t, err)
	require.Equal(t, uint64(8), kept.Pledge)
	require.Equal(t, "z", kept.PledgeNonce)
}
