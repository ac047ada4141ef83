package localstate

import (
	"cmp"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// Doubts keeps, during one run of an agent, whether the data of its node is in doubt: it may lack what it had
// flushed.
type Doubts struct {
	found bool // the server was seen by this agent
	// stale is the revision of `status` when this agent read it first: what stands there may be older than
	// this node's server.
	stale dcs.Revision
}

// Look takes in how the server was found, and the revision of `status`, 0 if the store does not answer. It
// returns why the data is in doubt from now on, "" if this look gives no reason.
func (d *Doubts) Look(m *Memory, server pg.Status, disk pg.OnDisk, status dcs.Revision) (why string, err error) {
	d.stale = cmp.Or(d.stale, status)
	if server.Ended() && disk.State == "" || server.Boot == "" && server.Files == "" {
		return "", nil // there is no data, or it could not be looked at
	}
	// Recovery stops at the first invalid record, so a standby that crashed may have lost WAL that it
	// had confirmed, even without a reboot. Only a status written after the crash can clear the doubt.
	// An immediate shutdown by this agent is not a crash; at startup the two cannot be told apart.
	crashed := server.Ended() && (server.Process == pg.ProcessCrashed || !d.found) && disk.Standby && !disk.Clean && !m.State().BelowFloor()
	if crashed {
		d.stale = status
	}
	err = m.Update(func(s *LocalState) {
		why = s.find(server, disk.Clean, !d.found)
		if crashed && s.Doubt == "" {
			why = "it crashed as a standby and has not caught up since"
			s.Doubt = why
		}
	})
	d.found = d.found || err == nil
	return why, err
}

// Dispel notices that a standby of this term has caught up with what the primary has flushed since this node is
// back. Whatever its disk had lost is there again.
func (d *Doubts) Dispel(m *Memory, held pg.Position, term record.Term, status record.Rec[record.Status]) error {
	if m.State().Doubt == "" || status.Revision == d.stale || status.Value.Term != term.ID ||
		held.Timeline != term.Timeline || held.LSN < status.Value.Flushed {
		return nil
	}
	return m.Update(func(s *LocalState) { s.Doubt = "" })
}

// find keeps on which boot of the machine, and on which files, the server was found. What a process
// has written outlives that process, but not always the boot: a disk may lose what it has confirmed, and
// a machine may come back with a backup. Such data is in doubt until the server has led, or has caught
// up with a primary. Systems that do not tell give no reason for it. Data that is replaced while an agent works, after
// its first look, was replaced by that agent.
func (s *LocalState) find(server pg.Status, clean, first bool) (why string) {
	boot, files, ended := server.Boot, server.Files, server.Ended()
	replaced := s.Copying || s.Aside != "" // by this node, and it may not have ended
	switch {
	case first && !replaced && files != "" && s.Files != "" && files != s.Files:
		why = "its files were restored from a copy"
	case boot == "" || boot == s.Boot || ended && clean || !ended && s.Boot == "":
	default:
		why = "its machine was started anew, and the server had not been shut down"
	}
	s.Boot, s.Files, s.Doubt = cmp.Or(boot, s.Boot), cmp.Or(files, s.Files), cmp.Or(why, s.Doubt)
	return why
}
