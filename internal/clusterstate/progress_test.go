package clusterstate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

func TestProgressDetails(t *testing.T) {
	t.Parallel()
	member := func(name string, p *record.Progress) (h stored.Host) {
		h.Name, h.Value.Progress = name, p
		return h
	}
	now := stored.Cluster{Members: []stored.Host{
		member("a", &record.Progress{How: "shutdown", Done: 512 << 20, Elapsed: record.Duration(time.Minute), Stalled: record.Duration(4 * time.Second)}),
		member("b", nil),
		member("c", &record.Progress{How: "clone", Done: 50 << 20, Total: 200 << 20}),
	}}
	require.Equal(t, []string{
		"In progress on a: shutdown: 1m0s elapsed, 512 MB read and written, no progress for 4s.",
		"In progress on c: clone: 50 MB of 200 MB (25%).",
	}, progressDetails(now))
}
