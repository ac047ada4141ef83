package localnode

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestNeverPromoted(t *testing.T) {
	t.Parallel()
	history := stored.History{
		{ID: 1, Timeline: 1},
		{ID: 2, Timeline: 2, Parent: 1},                // The winner failed before its promotion.
		{ID: 3, Timeline: 3, Parent: 1, SwitchAt: 100}, // It served clients.
		{ID: 4, Timeline: 4},                           // A restore has cleared its switch point.
		{ID: 5, Timeline: 21, Parent: 1, SwitchAt: 90}, // Lost nodes may have used the IDs in between.
	}
	for timeline, want := range map[pg.Timeline]bool{1: false, 2: true, 3: false, 4: false, 5: false, 21: false} {
		require.Equal(t, want, neverPromoted(history, timeline), "timeline %d", timeline)
	}
}
