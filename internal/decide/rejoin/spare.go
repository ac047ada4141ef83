package rejoin

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// SpareView is what a primary knows when a recorded member asks whether it may discard its data.
// The counts exclude that member.
type SpareView struct {
	K int // the number of acknowledgments that a commit waits for
	// Flushed is the number of other recorded members that have flushed a position that the primary
	// read after it saw the question.
	Flushed int
	// Resting is the number of other recorded members that are isolated and have every commit from
	// before this term. These members have consistent data, and have also asked in this term to
	// discard it.
	Resting int
	// Admitted is true if the server has accepted client connections in this term. There may then
	// be commits that isolated members do not have.
	Admitted bool
	// Rebuilding is true if another member was allowed to discard its data because isolated members
	// have the commits, and is not streaming yet. If K is 0, Rebuilding is true if any running
	// member is being rewound or re-cloned.
	Rebuilding bool
	// Streaming is the number of other recorded members that are streaming or have flushed the
	// required position.
	Streaming int
	// Waited is how long the request to discard the data has been pending. Patience is how long to
	// wait for members that are not streaming.
	Waited, Patience time.Duration
}

func (v SpareView) isolatedCopies() int         { return v.Resting }
func (v SpareView) hasOpenedClientAccess() bool { return v.Admitted }
func (v SpareView) timeout() time.Duration      { return v.Patience }

// Spared reports whether the requesting member may discard its data because the primary and k other
// members have every acknowledged commit.
//
// Isolated members count among those k, because two diverged members would otherwise wait for each
// other forever. They count only until the server accepts client connections in this term, and only
// for one requesting member at a time.
//
// If commits wait for no standby, no commit depends on any member's copy. Members are still rebuilt
// one at a time, because otherwise the primary would have the only copy and could not be replaced.
func Spared(v SpareView) bool { return v.mayDiscardData() }

// mayDiscardData implements Spared, which explains the rules.
func (v SpareView) mayDiscardData() bool {
	switch {
	case v.Flushed >= max(v.K, 1):
		return true
	case v.Rebuilding:
		return false
	case v.K == 0:
		return true
	case v.hasOpenedClientAccess(): // the isolated members may lack the commits of this term
		return false
	default:
		return v.Flushed+v.isolatedCopies() >= v.K
	}
}

// MustAcknowledge reports whether the member should clone alongside its data, because it may not
// discard the data and k cannot be reached without its acknowledgments. All members in this state
// are told to do so, even if fewer would suffice. One of them may never finish, and the primary has
// little other work.
//
// Such a clone costs time and disk space but destroys no copy, so starting it too early is
// harmless.
func MustAcknowledge(v SpareView) bool {
	timeout := v.timeout()
	if v.Rebuilding {
		timeout *= 3 // another member should be streaming soon
	}
	tooFewStream := v.Streaming < max(v.K, 1)
	return !v.mayDiscardData() && tooFewStream && v.Waited >= timeout
}

// Holds reports whether a server has all WAL of the given timeline up to the LSN in the last
// argument. The own argument is the end of the server's WAL, and lineage is its timeline history.
func Holds(own pg.Position, lineage pg.Lineage, timeline pg.Timeline, at pg.LSN) bool {
	if own.Timeline == timeline {
		return own.LSN >= at
	}
	return own.Timeline == lineage.Timeline && lineage.Contains(pg.Position{Timeline: timeline, LSN: at})
}
