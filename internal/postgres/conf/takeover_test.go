package conf

import (
	"log/slog"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestKeepParameters(t *testing.T) {
	t.Parallel()
	c := &Files{DataDir: t.TempDir(), Version: 150000, Logger: slog.New(slog.DiscardHandler)}
	included := map[string]string{
		"wal_keep_size":          "1GB",   // a default would replace it
		"work_mem":               "8MB",   // it survives anyway
		"logging_collector":      "false", // the default has the same meaning
		"max_slot_wal_keep_size": "7GB",   // configured, in another spelling
		"lc_messages":            "nb_NO", // overridden
		"fsync":                  "off",   // rejected
		"port":                   "5433",  // managed
	}
	require.NoError(t, os.WriteFile(c.dataPath(MainFile), []byte("include 'more.conf'\n"), 0o600))
	require.NoError(t, os.WriteFile(c.dataPath("more.conf"), []byte(Lines(included)), 0o600))
	commandLine := map[string]string{"max_connections": "300", "stats_temp_directory": "/run/stats"}
	configured := map[string]string{"Max_Slot_WAL_Keep_Size": "9GB"}

	kept := KeepParameters(Effective(included, commandLine), configured, func(parameters map[string]string) map[string]string {
		c.Parameters = parameters
		_, _, after, _, err := c.Preview("")
		require.NoError(t, err)
		return after
	})
	require.Equal(t, map[string]string{"wal_keep_size": "1GB", "max_connections": "300"}, kept)
}
