package daemon

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
)

// TestLogUsesConfigKeys verifies that logged errors name configuration keys instead of library
// fields.
func TestLogUsesConfigKeys(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	logger, _ := NewLogger(&log, config.Log{Level: "info"})
	logger.Warn("Port", "error", errors.New("set Config.ReplicationPassword to one line"), "reason", "correct Config.HBA", "path", "HBA")
	require.Contains(t, log.String(), `msg=Port error="set postgres.replication.password to one line" reason="correct postgres.hba" path=HBA`)
}

// TestLogHasPrioritiesOnlyInTheJournal also covers a process that has inherited the variable from a
// service, but writes to a file.
func TestLogHasPrioritiesOnlyInTheJournal(t *testing.T) {
	for stream, want := range map[string][]string{
		"journal": {"<7>", "<6>", "<4>", "<3>"},
		"other":   {"", "", "", ""},
	} {
		file, err := os.Create(filepath.Join(t.TempDir(), stream))
		require.NoError(t, err)
		var stat syscall.Stat_t
		require.NoError(t, syscall.Stat(file.Name(), &stat))
		if stream != "journal" {
			stat.Ino++
		}
		t.Setenv("JOURNAL_STREAM", fmt.Sprintf("%d:%d", stat.Dev, stat.Ino))

		var options Options
		closeLog := options.LogTo(file, config.Log{Level: "debug", Format: "json"})
		options.Logger.Debug("one")
		options.Logger.Info("two\nlines")
		options.Logger.With("node", "a").Warn("three")
		options.Logger.WithGroup("store").Error("four")
		closeLog()
		require.NoError(t, file.Close())

		text, err := os.ReadFile(file.Name())
		require.NoError(t, err)
		var prefixes []string
		for line := range strings.Lines(string(text)) {
			prefix, _, _ := strings.Cut(line, "{")
			prefixes = append(prefixes, prefix)
		}
		require.Equal(t, want, prefixes, stream)
	}
}
