package replace

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFillTarget(t *testing.T) {
	t.Parallel()
	command := []string{"/usr/bin/pgbackrest", "--pg1-path={dir}", "--type={target}", "--target={value}"}
	require.Equal(t, []string{"/usr/bin/pgbackrest", "--pg1-path={dir}", "--type=time", "--target=2026-05-04 13:59:00+02"}, FillTarget(command, "time", "2026-05-04 13:59:00+02"))
	require.Equal(t, []string{"/usr/bin/pgbackrest", "--pg1-path={dir}", "--type=immediate"}, FillTarget(command, "immediate", ""))
	require.Equal(t, []string{"/usr/bin/pgbackrest", "--pg1-path={dir}", "--type=default"}, FillTarget(command, "", ""))
}
