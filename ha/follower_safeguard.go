package ha

import (
	"cmp"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/safeguard"
)

// facts collects the inputs for the safety check that precedes a rewind or clone. The now argument
// holds records that were read after the observation, immediately before the check.
func (f *follower) facts(v observation, now record.Cluster, term followedTerm) safeguard.Facts {
	name, question, status := f.cfg.Name, f.replica.Question, v.records.Status.Value
	return safeguard.Facts{
		Node: name, State: f.memory.State(), Records: now, Ordered: f.ordered(v),
		Data:     safeguard.Data{Present: v.data == role.DataPresent, SystemID: cmp.Or(v.server.SystemID, v.disk.SystemID)},
		Released: f.hasAsked(term) && status.Term == term.ID && (status.Spared[name] == question || status.Beside[name] == question),
	}
}
