package hatest_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/hatest"
)

func TestFixture(t *testing.T) {
	t.Parallel()
	for want, nodes := range map[string][]string{
		"a.1 + ANY 0 ()":                   {"a"},
		"db2.1 + ANY 1 (db1.1)":            {"db2", "db1"},
		"e.1 + ANY 2 (a.1, b.1, c.1, d.1)": {"e", "d", "c", "b", "a"},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := hatest.NewFixture(hatest.FixtureConfig{Nodes: nodes})
			defer f.Close()
			f.Advance(time.Minute)
			records := f.Records()
			require.Empty(t, records.Errs)
			require.Equal(t, want, records.Quorum.Value.Config.String())
			require.Equal(t, nodes[0], records.Leader.Holder)
			require.NoError(t, f.Office.Lease.Check())

			f.Crash(nodes[0])
			require.True(t, f.Records().Leader.Held(), "the lock remains until it expires")
			f.Advance(10 * time.Second)
			require.False(t, f.Records().Leader.Held())
			require.Panics(t, func() { f.Node("unknown") })
		})
	}
}
