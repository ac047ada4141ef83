package task

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/stored"
)

// noteCounter is a UI that counts its progress lines.
type noteCounter struct {
	UI
	notes int
}

func (n *noteCounter) Sayf(string, ...any) { n.notes++ }

func TestAwaitPublished(t *testing.T) {
	t.Parallel()
	cluster := func(m stored.Member) stored.Cluster {
		return stored.Cluster{Members: []stored.Host{{Name: "a", Value: m}}}
	}
	stopped, draining, lasting := stored.Member{State: "stopped"}, stored.Member{Why: "draining"}, stored.Member{Why: "lasting"}
	for name, c := range map[string]struct {
		records []*stored.Member // nil is a failed read; the last one repeats
		notes   int
	}{
		"current":            {records: []*stored.Member{{}}},
		"a note from before": {records: []*stored.Member{&lasting}},
		"delayed":            {records: []*stored.Member{&stopped, &draining, nil, {}}},
		"a late step":        {records: []*stored.Member{{}, &draining, {}}},
		"never published":    {records: []*stored.Member{&stopped}, notes: 1},
		"unreadable":         {records: []*stored.Member{nil}, notes: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			ui := new(noteCounter)
			reads := 0
			s := &Session{UI: ui, Timing: config.Timing{Observe: time.Second, Request: time.Second}}
			s.Records = func(context.Context) (stored.Cluster, error) {
				reads++
				if m := c.records[min(reads, len(c.records))-1]; m != nil {
					return cluster(*m), nil
				}
				return stored.Cluster{}, errors.New("unavailable")
			}
			s.AwaitPublished(t.Context(), cluster(lasting), func(node stored.Host) string { return node.Value.State })
			require.GreaterOrEqual(t, reads, len(c.records), name)
			require.Equal(t, c.notes, ui.notes, name)
		})
	}
}
