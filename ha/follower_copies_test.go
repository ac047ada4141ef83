package ha

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/follow"
)

// TestRepeatedCopyFailuresAreLoggedOnce verifies that a series of failed copies produces only two
// log messages: one for the first failure and one when copying works again.
func TestRepeatedCopyFailuresAreLoggedOnce(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	clk, broken := clock.NewMock(), errors.New("broken pipe")
	f := &follower{env: &env{cfg: NodeConfig{
		Clock: clk, Wall: clk.Now, Timing: Timing{}.Defaults(), Logger: slog.New(slog.NewTextHandler(&log, nil)),
	}}}
	for range 6 {
		err := f.copyFailed(t.Context(), follow.Failure{How: follow.Rewind, From: "a", Err: broken})
		require.ErrorIs(t, err, broken)
		require.ErrorAs(t, err, &loggedError{})
	}
	require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
	require.Contains(t, log.String(), "level=WARN")
	f.copiesWork(t.Context())
	f.copiesWork(t.Context())
	require.Equal(t, 2, strings.Count(log.String(), "\n"), log.String())
	require.Contains(t, log.String(), "failed=6")
}
