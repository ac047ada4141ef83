package diagnose

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWriteCount(t *testing.T) {
	t.Parallel()
	const (
		block = `pg_rewind: debug: received chunk for file "base/5/1259", offset 0, size 8192`
		file  = `pg_rewind: debug: received chunk for file "postgresql.auto.conf", offset 0, size 1000`
		label = "pg_rewind: creating backup label and updating control file"
	)
	for name, tc := range map[string]struct {
		lines  []string
		agrees bool
	}{
		"complete list":              {[]string{"0/8 kB (0%) copied", block, file, "8/8 kB (100%) copied", label}, true},
		"report that adds the label": {[]string{block, file, "8/8 kB (100%) copied", label, "9/9 kB (100%) copied"}, true},
		"missing write":              {[]string{file, "8/8 kB (100%) copied", label}, false},
		"write after the report":     {[]string{block, "8/8 kB (100%) copied", label, block}, false},
		"no report":                  {[]string{block, label}, false},
		"unknown messages":           {[]string{"copied a block"}, false},
	} {
		var count WriteCount
		for _, line := range tc.lines {
			count.Line(line)
		}
		require.Equal(t, tc.agrees, count.Check() == nil, name)
	}
}
