package ha

import (
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// newQuestion returns the ID for a question: a member's request to the primary of a term for
// permission to discard its data. The member publishes the ID as stored.Member.Rejoin when it
// cannot follow that primary. The member's server must already be isolated, so that it cannot have
// received any WAL position that the primary reads afterward. The primary responds with the same ID
// in stored.Status.Spared or Beside.
func newQuestion(term uint64, random io.Reader) (string, error) {
	nonce, err := defaults.Nonce(random)
	return questionPrefix(term) + nonce, err
}

// isQuestionFor reports whether a question (see [newQuestion]) is addressed to the primary of the given
// term. A question to an earlier primary may already have been answered.
func isQuestionFor(question string, term uint64) bool {
	return strings.HasPrefix(question, questionPrefix(term))
}

func questionPrefix(term uint64) string { return strconv.FormatUint(term, 10) + "-" }

// spares runs on the primary and decides whether members may discard their data when they request
// it. See rejoin.Spared. Use a new spares for each term, and set only its exported fields.
type spares struct {
	Clock clock.Clock
	// Patience is how long to wait for running members that are not streaming before telling a
	// member to clone alongside its data.
	Patience time.Duration

	rebuilding string                    // the member that was released because isolated members have the data
	asked      map[string]discardRequest // by node name
}

// sparesSeen is the input of [spares.Answer].
type sparesSeen struct {
	Office   Office
	Records  Records
	Server   pg.Status
	Admitted bool // the server has accepted client connections in this term
}

// discardRequest is a member's question, together with the position that other members must flush
// before the member may discard its data.
type discardRequest struct {
	question string
	lsn      pg.LSN
	since    time.Time
	beside   bool // the member was told to clone alongside its data
	answered bool // the member was allowed to discard its data, which may now be gone
}

// Answer returns the members that may discard their data and those that should clone alongside it.
// Both maps go from node name to question ID, as in stored.Status. The third result is true if any
// member is still waiting for permission to discard its data.
func (s *spares) Answer(v sparesSeen) (spared, beside map[string]string, open bool) {
	if v.Admitted {
		s.rebuilding = ""
	}
	if s.asked == nil {
		s.asked = map[string]discardRequest{}
	}
	spared = map[string]string{}
	beside = map[string]string{}
	for _, host := range v.Records.Members {
		question := host.Value.Rejoin
		if question == "" {
			delete(s.asked, host.Name)
			continue
		}
		if s.asked[host.Name].question != question {
			s.asked[host.Name] = discardRequest{question: question, lsn: v.Server.Flushed, since: s.Clock.Now()}
		}
		switch {
		case s.isSpared(v, host.Name):
			spared[host.Name] = question
		case s.asked[host.Name].beside:
			beside[host.Name] = question
			open = true
		default:
			open = true
		}
	}
	return spared, beside, open
}

// isSpared reports whether a member may discard its data. A positive answer is final, and so is the
// instruction to clone alongside the data.
func (s *spares) isSpared(v sparesSeen, host string) bool {
	question := s.asked[host]
	if question.answered {
		return true
	}
	recorded := v.Records.Quorum.Value
	view := rejoin.SpareView{
		K: recorded.K, Admitted: v.Admitted, Rebuilding: s.rebuilding != "" && s.rebuilding != host,
		Waited: s.Clock.Since(question.since), Patience: s.Patience,
	}
	if view.K == 0 {
		view.Rebuilding = s.isRebuilt(v, host)
	}
	sync := pg.SyncView{Setting: v.Server.Sync, Flush: v.Server.Flushed, Senders: v.Server.Senders}
	// A witness's WAL is useless without a data directory, so it is no substitute for one.
	others := slices.DeleteFunc(slices.Clone(recorded.Members), func(m quorum.Member) bool {
		return m.Node == host || m.IsWitness()
	})
	running := slices.DeleteFunc(slices.Clone(others), func(m quorum.Member) bool {
		_, present := v.Records.Member(m.Node)
		return !present
	})
	if asker, _ := v.Records.Member(host); asker.Witness || len(running) < recorded.K {
		view.Patience = 0 // the clone of a witness costs little, and otherwise no member can make waiting worthwhile
	}
	for _, m := range others {
		alone := quorum.Config{Members: []quorum.Member{m}, K: 1}
		if passed, _ := quorum.Passed(sync, alone, question.lsn); passed {
			view.Flushed++
			view.Streaming++
			continue
		}
		if quorum.Streams(sync, m) {
			view.Streaming++
		}
		if s.isIsolatedCopy(v, m) {
			view.Resting++
		}
	}
	if !rejoin.Spared(view) {
		question.beside = question.beside || rejoin.MustAcknowledge(view)
		s.asked[host] = question
		return false
	}
	if view.Flushed < view.K {
		s.rebuilding = host
	}
	question.answered = true
	s.asked[host] = question
	return true
}

// isRebuilt reports whether a running node other than host is being rewound or re-cloned, or is
// about to be.
func (s *spares) isRebuilt(v sparesSeen, host string) bool {
	return slices.ContainsFunc(v.Records.Members, func(m stored.Host) bool {
		if m.Name == host || !slices.Contains(v.Records.Alive, m.Name) {
			return false
		}
		belowMinimumRecoveryPoint := m.Value.Floor != nil
		return belowMinimumRecoveryPoint || s.asked[m.Name].answered
	})
}

// isIsolatedCopy reports whether a recorded member is isolated and has every commit from before
// this term. The member has those commits if it was the former primary, or has the WAL up to this
// term's switch point. It isolated itself before it asked in this term to discard its data, and it
// does not change the data until it gets a response.
func (s *spares) isIsolatedCopy(v sparesSeen, m quorum.Member) bool {
	published, ok := v.Records.Member(m.Node)
	switch {
	case !ok || published.Incarnation != m.Incarnation:
		return false
	case published.Floor != nil: // data below its minimum recovery point is not consistent
		return false
	case !isQuestionFor(published.Rejoin, v.Office.Term): // an earlier primary may have let it discard its data
		return false
	case s.asked[m.Node].answered: // its data may already be gone
		return false
	}
	if m == v.Office.Former {
		return true
	}
	term, ok := v.Records.History.Value.Find(v.Office.Term)
	if !ok || term.Parent == 0 || term.SwitchAt == 0 {
		return false
	}
	own := pg.Position{Timeline: published.Timeline, LSN: pg.LSN(published.XlogLSN)}
	return rejoin.Holds(own, v.Records.History.Value.Lineage(own.Timeline), term.Parent, term.SwitchAt)
}
