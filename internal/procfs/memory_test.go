package procfs_test

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/procfs"
)

func TestMemory(t *testing.T) {
	t.Parallel()
	for groups, want := range map[string]uint64{"0::/": 8192, "0::/slice/unit": 4000, "5:cpu:/slice\n4:memory:/hidden": 3000} {
		require.Equal(t, want, procfs.Memory(fstest.MapFS{
			"proc/meminfo":                               {Data: []byte("MemTotal:   8 kB\n")},
			"proc/self/cgroup":                           {Data: []byte(groups + "\n")},
			"sys/fs/cgroup/slice/memory.max":             {Data: []byte("4000\n")},
			"sys/fs/cgroup/slice/unit/memory.max":        {Data: []byte("max\n")},
			"sys/fs/cgroup/memory/memory.limit_in_bytes": {Data: []byte("3000\n")},
		}), groups)
	}
}
