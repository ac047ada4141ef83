package ha

import (
	"cmp"

	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// crashedAsPrimary reports whether the server stopped as a primary without a shutdown checkpoint.
func (v observation) crashedAsPrimary() bool {
	return v.server.Ended() && v.data == role.DataPresent && v.disk.State != "" && !v.disk.Clean && !v.disk.Standby
}

// rememberCrash records on disk that the primary needs crash recovery, before anything starts the
// server. If commits waited for standbys, the node's vote is marked as possibly missing WAL until
// the recovered WAL has been compared with that of the standbys. The mark survives a restart of the
// agent.
func (o *observer) rememberCrash(v observation) error {
	local := o.memory.State()
	if !v.crashedAsPrimary() || local.BelowFloor() || local.Crashed != (pg.Position{}) {
		return nil
	}
	kept := o.kept()
	term, led := kept.History.Find(local.Office.Term)
	if !led {
		return nil
	}
	return o.memory.Update(func(s *LocalState) {
		s.Crashed = pg.Position{Timeline: term.Timeline}
		if kept.Quorum.K > 0 {
			s.Doubt = cmp.Or(s.Doubt, "the node crashed as the primary and its WAL has not been verified")
		}
	})
}
