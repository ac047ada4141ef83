package ha

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestResumeAfterShutdown(t *testing.T) {
	t.Parallel()
	type situation struct {
		local    LocalState
		disk     pg.OnDisk
		last     stored.Term
		election stored.FailoverState
		settings Settings
	}
	for name, change := range map[string]func(*situation){
		"unchanged":               func(*situation) {},
		"no saved shutdown":       func(s *situation) { s.local.Shutdown, s.disk.Clean = localstate.Shutdown{}, false },
		"doubtful data":           func(s *situation) { s.local.Doubt = "restored" },
		"another checkpoint":      func(s *situation) { s.disk.Checkpoint++ },
		"started and crashed":     func(s *situation) { s.disk.Clean = false },
		"has run as a standby":    func(s *situation) { s.disk.Standby = true },
		"a later term":            func(s *situation) { s.last.ID++ },
		"another term of that ID": func(s *situation) { s.last.Nonce = "other" },
		"nofailover":              func(s *situation) { s.settings.NoFailover = true },
		"a requested failover":    func(s *situation) { s.election.Requested = true },
	} {
		s := situation{
			disk:     pg.OnDisk{Clean: true, Timeline: 2, Checkpoint: 100},
			last:     stored.Term{ID: 3, Nonce: "n"},
			election: stored.FailoverState{ID: 4, Phase: stored.PhaseFencing},
		}
		s.local.Shutdown = localstate.ShutdownOf(3, "n", s.disk)
		change(&s)
		memory, err := OpenMemory(&stateInMemory{s.local})
		require.NoError(t, err)
		l := &leader{env: &env{memory: memory, settings: s.settings}}
		resumes := s.local.IsAtShutdown(s.disk) && l.mayRestartAfter(s.last, s.election)
		require.Equal(t, name == "unchanged", resumes, name)
	}
}
