package config_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestAlternativeSpellings verifies that the spellings used by templates, such as True, and
// PostgreSQL's units are accepted.
func TestAlternativeSpellings(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{"true": true, "True": true, "YES": true, "on": true, "False": false, "no": false, "off": false} {
		require.Equal(t, want, load(t, minimal+"strict: "+text+"\n").Strict, text)
	}
	for text, want := range map[string]int{"1": 1, "16kB": 16 << 10, "1MB": 1 << 20, "2 gb": 2 << 30, "1TB": 1 << 40, "1.5MB": 3 << 19} {
		require.EqualValues(t, want, load(t, minimal+"maximum_lag_on_failover: "+text+"\n").MaximumLagOnFailover, text)
	}
	for text, want := range map[string]time.Duration{"5min": 5 * time.Minute, "5 min": 5 * time.Minute, "90 s": 90 * time.Second, "7d": 7 * 24 * time.Hour} {
		require.Equal(t, want, load(t, minimal+"minimum_failover_interval: "+text+"\n").MinimumFailoverInterval, text)
	}
	require.Equal(t, []string{"systemctl", "start", "pgbouncer"}, load(t, minimal+"pooler: {open: systemctl  start pgbouncer}\n").Pooler.Open)
}
