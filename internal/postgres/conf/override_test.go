package conf

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIdleSlotTimeoutIsOffWhileArchiving(t *testing.T) {
	t.Parallel()
	const name = "idle_replication_slot_timeout"
	for _, c := range []struct {
		version int
		command string
		off     bool
	}{{180000, "true", true}, {180000, "", false}, {170000, "true", false}} {
		files := Files{Version: c.version, ArchiveCommand: c.command, Logger: slog.New(slog.DiscardHandler)}
		require.Equal(t, c.off, slices.Contains(files.override(name+" = 1h"), Setting{name, "0"}), c)
		require.Equal(t, c.off, files.disallowed(name, "1h"), "ALTER SYSTEM: %v", c)
	}
}
