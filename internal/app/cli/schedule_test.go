package cli

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/nodeadmin"
)

func TestParseScheduleTime(t *testing.T) {
	t.Parallel()
	berlin := time.FixedZone("", 3600)
	now := time.Date(2026, 12, 31, 22, 30, 15, 0, berlin)
	for text, want := range map[string]string{
		"2026-05-01T03:00:00Z":      "2026-05-01T03:00:00Z", // past times are rejected elsewhere
		"2027-05-01T03:00:00+02:00": "2027-05-01T01:00:00Z",
		"22:31":                     "2026-12-31T21:31:00Z",
		"22:30":                     "2027-01-01T21:30:00Z",
		"3:00":                      "2027-01-01T02:00:00Z",
		"00:00":                     "2026-12-31T23:00:00Z",
	} {
		got, err := parseScheduleTime(text, now)
		require.NoError(t, err, text)
		require.Equal(t, want, got.UTC().Format(time.RFC3339), text)
	}
	for _, text := range []string{"24:00", "12", "tomorrow", "2026-05-01", "2026-05-01T03:00:00", "12:00:00", "-1:00"} {
		_, err := parseScheduleTime(text, now)
		require.ErrorContains(t, err, "invalid --at", text)
	}
}

func TestNormalizeAt(t *testing.T) {
	t.Parallel()
	options := nodeadmin.RestartOptions{At: "03:00"}
	require.NoError(t, normalizeAt(&options, time.Date(2026, 1, 2, 4, 0, 0, 0, time.UTC)))
	require.Equal(t, "2026-01-03T03:00:00Z", options.At)
	require.ErrorContains(t, normalizeAt(&nodeadmin.RestartOptions{At: "soon"}, time.Now()), `invalid --at "soon"`)
	require.Error(t, normalizeAt(&nodeadmin.RestartOptions{At: "03:00", Cancel: true}, time.Now()))
}
