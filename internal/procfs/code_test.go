package procfs

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCodeFiles(t *testing.T) {
	t.Parallel()
	const maps = `55d0-55e0 r--p 00000000 fe:00 11     /opt/my pg/bin/postgres (deleted)
55e0-55f0 r-xp 000c0000 fe:00 11     /opt/my pg/bin/postgres (deleted)
7f00-7f10 rw-s 00000000 00:01 12     /dev/zero (deleted)
7f10-7f20 r-xs 00000000 00:01 13     /memfd:jit (deleted)
7f20-7f30 r--p 00000000 fe:00 14     /usr/lib/locale/locale-archive (deleted)
7f30-7f40 r-xp 00026000 fe:00 15     /usr/lib/libc.so.6
7f40-7f50 r-xp 00000000 00:00 0      [vdso]
`
	require.Equal(t, []CodeFile{{"/opt/my pg/bin/postgres", true}, {"/usr/lib/libc.so.6", false}}, parseCodeFiles(maps))
}
