package localnode

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

func TestArchiveTimeoutNeedsEveryNode(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Postgres: config.Postgres{StateDir: t.TempDir(), Archive: config.Archive{Command: "true"}}}
	before := false
	for i, step := range []struct {
		running bool // node b
		level   int
		want    bool
	}{{true, 0, false}, {false, 0, false}, {true, 1, true}, {false, 0, true}, {true, 0, false}, {false, 1, true}} {
		records := stored.Cluster{Members: []stored.Host{{Name: "a"}, {Name: "b"}}}
		records.Quorum.Revision, records.Members[0].Value.Level, records.Members[1].Value.Level = 1, 1, step.level
		if !step.running {
			records.Members, records.Status.Value.Nodes = records.Members[:1], map[string]stored.NodeStatus{"b": {Level: step.level}}
		}
		changed, err := UpdateArchiveMark(cfg, ha.NodeStatus{Records: &records})
		require.NoError(t, err)
		require.Equal(t, []bool{step.want, step.want != before}, []bool{ArchiveOf(cfg).Timeout > 0, changed}, "step %d", i)
		before = step.want
	}
}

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
