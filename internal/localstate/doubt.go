package localstate

import (
	"cmp"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// Doubts determines, during one run of an agent, whether the node's data may have lost flushed WAL.
// Such data is called doubtful, and its vote cannot decide an election by itself.
type Doubts struct {
	found bool // this agent has observed the server before
	// stale is the revision of `status` when this agent first read it, or at the last crash. That
	// revision may predate the loss of WAL, so it cannot prove that the data is complete.
	stale dcs.Revision
}

// Look processes an observation of the server. The status argument is the revision of `status`, or
// 0 if the store is unavailable. Look returns the reason if this observation makes the data
// doubtful, and "" otherwise.
func (d *Doubts) Look(m *Memory, server pg.Status, disk pg.OnDisk, status dcs.Revision) (why string, err error) {
	d.stale = cmp.Or(d.stale, status)
	hasNoData := server.Ended() && disk.State == ""
	notInspected := server.Boot == "" && server.Files == ""
	if hasNoData || notInspected {
		return "", nil
	}
	// Recovery stops at the first invalid record, so a standby that crashed may have lost WAL that
	// it had confirmed, even without a reboot. Only a status written after the crash can clear the
	// doubt. An immediate shutdown by this agent does not count as a crash, except when the agent
	// starts, because it cannot tell the two apart then.
	mayHaveCrashed := server.Ended() && (server.Process == pg.ProcessCrashed || !d.found)
	isUncleanStandby := disk.Standby && !disk.Clean
	crashed := mayHaveCrashed && isUncleanStandby && !m.State().BelowFloor()
	if crashed {
		d.stale = status
	}
	err = m.Update(func(s *LocalState) {
		why = s.find(server, disk.Clean, !d.found)
		if crashed && s.Doubt == "" {
			why = "the node crashed as a standby and has not caught up since"
			s.Doubt = why
		}
	})
	d.found = d.found || err == nil
	return why, err
}

// Dispel clears LocalState.Doubt once the standby has caught up with a position that the primary of
// this term published after the data became doubtful. Any WAL that the disk had lost has then been
// replaced.
func (d *Doubts) Dispel(m *Memory, held pg.Position, term stored.Term, status record.Rec[stored.Status]) error {
	if m.State().Doubt == "" {
		return nil
	}
	// A status from before the doubt, or from another term, may not include the WAL that was lost.
	statusIsCurrent := status.Revision != d.stale && status.Value.Term == term.ID
	hasCaughtUp := held.Timeline == term.Timeline && held.LSN >= status.Value.Flushed
	if !statusIsCurrent || !hasCaughtUp {
		return nil
	}
	return m.Update(func(s *LocalState) { s.Doubt = "" })
}

// find records the host's boot ID and the identity of the data files, and returns a reason for
// doubt if either changed unexpectedly. Flushed data survives the process, but not always a reboot:
// a disk may lose confirmed writes, and a host may be restored from a backup. Such data is doubtful
// until the node has been the leader or has caught up with a primary.
//
// A system that does not report these identities causes no doubt. Files that change after the
// agent's first observation were replaced by the agent itself.
func (s *LocalState) find(server pg.Status, clean, first bool) (why string) {
	filesChanged := server.Files != "" && s.Files != "" && server.Files != s.Files
	replaced := s.Copying || s.Aside != "" // by this node, possibly without finishing
	switch {
	case first && filesChanged && !replaced:
		why = "the data files were restored from a copy"
		s.Unproven = true
	case s.rebootedUncleanly(server, clean):
		why = "the host rebooted without a clean shutdown of PostgreSQL"
	}
	s.Boot = cmp.Or(server.Boot, s.Boot)
	s.Files = cmp.Or(server.Files, s.Files)
	s.Doubt = cmp.Or(why, s.Doubt)
	return why
}

// rebootedUncleanly reports whether the host may have rebooted since the last observation without a
// clean shutdown of the server. The clean argument is true if the data directory shows one.
func (s *LocalState) rebootedUncleanly(server pg.Status, clean bool) bool {
	if server.Boot == "" || server.Boot == s.Boot {
		return false
	}
	if server.Ended() {
		return !clean
	}
	// A running server no longer shows how it was stopped. Without a saved boot ID, as in the state of
	// an older release, nothing indicates a reboot either.
	return s.Boot != ""
}
