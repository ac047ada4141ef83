package shell_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/shell"
)

func TestPrograms(t *testing.T) {
	t.Parallel()
	for command, want := range map[string][]string{
		"test ! -f /wal/%f && gzip <%p | ssh host 'a; b'": {"test", "gzip", "ssh"},
		"LEVEL=3 /opt/wal-g wal-push %p":                  {"/opt/wal-g"},
		"$HOME/archive %p":                                nil,
		". /etc/profile; archive %p":                      nil,
	} {
		require.Equal(t, want, shell.Programs(command), command)
	}
}
