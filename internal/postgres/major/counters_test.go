package major

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestParseCounters(t *testing.T) {
	t.Parallel()
	c, err := parseCounters(`pg_control version number:            1300
Database system identifier:           7722882184727004424
Database cluster state:               shut down
Latest checkpoint location:           1/7000028
Latest checkpoint's REDO WAL file:    000000010000000000000007
Latest checkpoint's NextXID:          2:735
Latest checkpoint's NextOID:          24576
Latest checkpoint's NextMultiXactId:  1
`)
	require.NoError(t, err)
	require.Equal(t, Counters{
		System: "7722882184727004424", Checkpoint: 1<<32 + 0x7000028, NextXID: 2<<32 + 735, NextMulti: 1, NextOID: 24576, Clean: true,
	}, c)
	_, err = parseCounters("pg_controldata: error: could not open file")
	require.Error(t, err)
}

// TestContinues verifies that data supplied by an operator is accepted only if it can be the
// upgraded data of this cluster.
func TestContinues(t *testing.T) {
	t.Parallel()
	old := Counters{Major: 15, Checkpoint: 0x7000028, NextXID: 5_000_000, NextMulti: 70, NextOID: 90_000, Clean: true}
	upgraded := Counters{Major: 17, Checkpoint: 0x9000028, NextXID: 5_000_400, NextMulti: 70, NextOID: 90_000, Clean: true}
	require.Empty(t, upgraded.Continues(old))
	for name, change := range map[string]func(c *Counters){
		"same version":              func(c *Counters) { c.Major = 15 },
		"older copy":                func(c *Counters) { c.NextXID = 4_999_999 },
		"unrelated transaction IDs": func(c *Counters) { c.NextXID = 80_000_000 },
		"unrelated OIDs":            func(c *Counters) { c.NextOID = 16_384 },
		"older WAL":                 func(c *Counters) { c.Checkpoint = 0x6000028 },
		"a crash":                   func(c *Counters) { c.Clean = false },
	} {
		other := upgraded
		change(&other)
		require.NotEmpty(t, other.Continues(old), name)
	}
}
