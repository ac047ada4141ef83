package embedded

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

func TestEtcdLoggerSuppressesRepetitions(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	logger := etcdLogger("text", zapcore.AddSync(&out))
	for i := range 100 {
		logger.Info("started")
		logger.With(zap.Int("attempt", i)).Warn(irrelevant[0])
		logger.With(zap.Int("attempt", i)).Warn("failed to reach the peer URL")
		logger.Error("disk is full")
	}
	require.Equal(t, 2, strings.Count(out.String(), "\n"), out.String())
}
