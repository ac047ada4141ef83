package daemon

import (
	"bytes"
	"errors"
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
