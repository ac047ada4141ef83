package journal

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

func TestUndoPoint(t *testing.T) {
	t.Parallel()
	// Each key is a sequence of replacements: r is a restore, u an upgrade and b an undo. An
	// uppercase letter marks a replacement that was completed with --finish, and a minus sign marks
	// the next replacement as one that the node missed. The value is the local generation number of
	// the data that --undo returns to, or -1 if there is none.
	for story, want := range map[string]int{
		"r": 0, "rr": 0, "rrr": 0, "rrb": -1, "rrbr": 3, "rrbrr": 3, "rRr": 2, "rRrr": 2, "ur": 1, "urr": 1, "Ru": 1,
		"-rr": 0, "r-rr": 0, "r-br": -1, "-Rr": -1,
	} {
		var (
			g      stored.Generation
			point  undoPoint
			marker = safeguard.Marker{Term: 1}
			missed bool
		)
		for _, step := range story {
			if step == '-' {
				missed = true
				continue
			}
			next := stored.Generation{Number: g.Number + 1, Term: g.Term + 10, Cause: map[rune]record.GenerationCause{
				'r': record.GenerationRestored, 'u': record.GenerationUpgraded, 'b': record.GenerationUndone,
			}[step|0x20]}
			if previous := g; previous.Number > 0 {
				next.Previous = &previous
			}
			if g = next; step < 'a' {
				g.Finished = "yes"
			}
			if !missed {
				point = nextUndoPoint(point, marker, g)
				marker = marker.Joined(g)
				point.Number = marker.Number
			}
			missed = false
		}
		got := -1
		if point.Back != nil {
			got = int(*point.Back)
		}
		require.Equal(t, want, got, story)
	}
}
