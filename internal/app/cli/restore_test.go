package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRecoveryTargetFlags(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 25, 20, 0, 0, 0, time.UTC)
	backup, err := targetFlags{time: "2026-12-25T19:04:45.5Z"}.backup(now)
	require.NoError(t, err)
	require.Equal(t, "2026-12-25 19:04:45.5+00:00", backup.Value)
	backup, err = targetFlags{latest: true}.backup(now)
	require.NoError(t, err)
	require.Empty(t, backup.Target)
	for _, invalid := range []targetFlags{
		{},
		{latest: true, immediate: true},
		{lsn: "0/1", name: "x"},
		{lsn: "nowhere"},
		{latest: true, timeline: "x"},
		{time: "2026-12-25 19:04:45"},
		{time: "2026-12-25 19:04:45.5 -0100"},
	} {
		_, err := invalid.backup(now)
		require.Error(t, err, "%+v", invalid)
	}
}
