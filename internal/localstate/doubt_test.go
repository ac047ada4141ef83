package localstate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestDataInDoubt(t *testing.T) {
	t.Parallel()
	type found struct {
		process     pg.Process
		boot, files string
		clean, late bool
	}
	for name, c := range map[string]struct {
		was   localstate.LocalState
		found found
		doubt bool
	}{
		"a process was killed":                   {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessCrashed, "1", "x", false, false}, false},
		"a reset":                                {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessStopped, "2", "x", false, false}, true},
		"a planned reboot":                       {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessStopped, "2", "x", true, false}, false},
		"a planned reboot with an earlier doubt": {localstate.LocalState{Boot: "1", Files: "x", Doubt: "?"}, found{pg.ProcessStopped, "2", "x", true, false}, true},
		"restored from a copy, on this boot":     {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessStopped, "1", "y", false, false}, true},
		"restored from a copy of a stopped node": {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessStopped, "2", "y", true, false}, true},
		"re-cloned by this agent":                {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessStopped, "1", "y", false, true}, false},
		"a copy was interrupted":                 {localstate.LocalState{Boot: "1", Files: "x", Copying: true}, found{pg.ProcessStopped, "1", "y", false, false}, false},
		"old data kept alongside a clone":        {localstate.LocalState{Boot: "1", Files: "x", Aside: rejoin.AsideVote}, found{pg.ProcessStopped, "1", "y", false, false}, false},
		"state of an earlier version, running":   {localstate.LocalState{}, found{pg.ProcessRunning, "1", "x", false, false}, false},
		"state of an earlier version, shut down": {localstate.LocalState{}, found{pg.ProcessStopped, "1", "x", true, false}, false},
		"state of an earlier version, killed":    {localstate.LocalState{}, found{pg.ProcessStopped, "1", "x", false, false}, true},
		"a system without a boot ID":             {localstate.LocalState{}, found{pg.ProcessStopped, "", "", false, false}, false},
		"the server does not answer":             {localstate.LocalState{Boot: "1", Files: "x"}, found{pg.ProcessRunning, "", "", false, false}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			memory, err := localstate.OpenMemory(&failingDisk{saved: c.was})
			require.NoError(t, err)
			var doubts localstate.Doubts
			if c.found.late {
				_, err := doubts.Look(memory, pg.Status{Process: pg.ProcessRunning, Boot: c.was.Boot, Files: c.was.Files}, pg.OnDisk{}, 1)
				require.NoError(t, err)
			}
			server := pg.Status{Process: c.found.process, Boot: c.found.boot, Files: c.found.files}
			why, err := doubts.Look(memory, server, pg.OnDisk{State: "?", Clean: c.found.clean}, 1)
			require.NoError(t, err)
			s := memory.State()
			require.Equal(t, c.doubt, s.Doubt != "", s.Doubt)
			require.Equal(t, s.Doubt != c.was.Doubt, why != "", "only a new reason is returned")
			if c.found.boot != "" {
				require.Equal(t, []string{c.found.boot, c.found.files}, []string{s.Boot, s.Files})
			} else {
				require.Equal(t, []string{c.was.Boot, c.was.Files}, []string{s.Boot, s.Files}, "the known identities are kept")
			}
		})
	}
}

// TestDoubtEndsAfterCatchingUp verifies that only a position that the primary published after this
// node returned can clear the doubt.
func TestDoubtEndsAfterCatchingUp(t *testing.T) {
	t.Parallel()
	memory, err := localstate.OpenMemory(&failingDisk{saved: localstate.LocalState{Boot: "1"}})
	require.NoError(t, err)
	var doubts localstate.Doubts
	why, err := doubts.Look(memory, pg.Status{Process: pg.ProcessStopped, Boot: "2"}, pg.OnDisk{State: "in production"}, 5)
	require.NoError(t, err)
	require.NotEmpty(t, why)
	term := stored.Term{ID: 3, Timeline: 2}
	for _, c := range []struct {
		held     pg.LSN
		revision dcs.Revision
		term     uint64
		doubt    bool
	}{
		{200, 5, 3, true}, // published before the node returned
		{200, 6, 2, true}, // published by another primary
		{199, 6, 3, true},
		{200, 6, 3, false},
	} {
		status := record.Rec[stored.Status]{Value: stored.Status{Term: c.term, Flushed: 200}, Revision: c.revision}
		require.NoError(t, doubts.Dispel(memory, pg.Position{Timeline: 2, LSN: c.held}, term, status))
		require.Equal(t, c.doubt, memory.State().Doubt != "", "%+v", c)
	}
}

func TestCrashedStandbyIsDoubtfulUntilItCatchesUp(t *testing.T) {
	t.Parallel()
	memory, err := localstate.OpenMemory(&failingDisk{saved: localstate.LocalState{Boot: "1"}})
	require.NoError(t, err)
	var doubts localstate.Doubts
	look := func(process pg.Process, status dcs.Revision) {
		_, err := doubts.Look(memory, pg.Status{Process: process, Boot: "1"}, pg.OnDisk{State: "in archive recovery", Standby: true}, status)
		require.NoError(t, err)
	}
	catchUp := func(revision dcs.Revision) {
		status := record.Rec[stored.Status]{Value: stored.Status{Term: 3, Flushed: 200}, Revision: revision}
		require.NoError(t, doubts.Dispel(memory, pg.Position{Timeline: 2, LSN: 200}, stored.Term{ID: 3, Timeline: 2}, status))
	}
	look(pg.ProcessRunning, 5)
	look(pg.ProcessStopped, 6)
	require.Empty(t, memory.State().Doubt, "an immediate shutdown is not a crash")
	look(pg.ProcessCrashed, 7)
	catchUp(7)
	require.NotEmpty(t, memory.State().Doubt, "the status predates the crash")
	catchUp(8)
	require.Empty(t, memory.State().Doubt)
}
