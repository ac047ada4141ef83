package ha

import (
	"slices"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/pg"
)

// noteSessions determines whether a failover could help a primary that gives the agent no new
// sessions. During a store outage, the last result stays in effect.
func (l *leader) noteSessions(v observation) {
	term := l.activeTerm
	own := v.server.SessionFailure
	if own.IsZero() {
		term.futile = false
		term.beforeFailure = max(term.beforeFailure, v.server.Flushed)
	}
	if own.IsZero() || v.storeErr != nil {
		return
	}
	var replicas []lead.ReplicaSessions
	for _, h := range v.records.Members {
		if node := h.Value; h.Name != l.cfg.Name && slices.Contains(v.records.Alive, h.Name) {
			recorded := v.recorded().InD(quorum.Member{Node: h.Name, Incarnation: node.Incarnation})
			replicas = append(replicas, lead.ReplicaSessions{
				Failure: node.SessionFailure, MayWin: recorded && !node.NoFailover && !node.Witness, Replayed: node.Replayed,
			})
		}
	}
	term.futile = lead.FailoverIsFutile(own, term.beforeFailure, replicas)
}

// servesUnobserved reports whether this node is the leader and lead.State.ServesUnobserved is true.
func (l *leader) servesUnobserved(server pg.Status) bool {
	if !l.active() || server.Health != pg.HealthUnknown {
		return false
	}
	return l.activeTerm.state.ServesUnobserved(server, l.cfg.Clock.Now(), l.cfg.Timing)
}
