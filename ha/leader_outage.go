package ha

import (
	"context"

	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/internal/outage"
	"github.com/pghad/pghad/internal/stored"
)

// observeOutage passes an observation to package outage, in any role.
func (l *leader) observeOutage(v observation) {
	view := outage.View{
		Wall:         l.cfg.Wall(),
		Name:         l.cfg.Name,
		Server:       v.server,
		Sampled:      v.sampledAt,
		PromisedTerm: l.memory.State().Pledge,
	}
	if v.storeIsCurrent() {
		view.Records = &v.records
	}
	l.outages.Observe(view)
}

// noteCommits records whether clients can commit, and reports the end of an outage.
func (l *leader) noteCommits(ctx context.Context, records Records, view lead.View) {
	term := l.activeTerm
	proven, obstacle := term.state.Commits(view)
	if obstacle != "" {
		l.outages.Blocked(obstacle, l.cfg.Wall(), l.cfg.Timing)
	}
	if !proven {
		return
	}
	ended, ends := l.outages.Committed(l.cfg.Wall())
	if !ends {
		return
	}
	term.outages = l.termOutages(records).With(ended)
	l.cfg.Logger.InfoContext(ctx, "writes have resumed", "term", term.Term, "after", ended.To.Sub(ended.From).String(), "reason", ended.Why)
	if l.cfg.Events.Outage != nil {
		l.cfg.Events.Outage(ended)
	}
}

// termOutages returns the outages of the active term, including those that a previous agent has published.
func (l *leader) termOutages(records Records) stored.Outages {
	if term := l.activeTerm; term.outages != nil || records.Status.Value.Term != term.Term {
		return term.outages
	}
	return records.Status.Value.Outages
}
