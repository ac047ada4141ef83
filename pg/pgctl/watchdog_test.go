package pgctl

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestCopyToolTimeouts runs a tool that prints a line and then does nothing, and measures on a mock
// clock when it is abandoned.
func TestCopyToolTimeouts(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if _, err := os.Stat("/proc/self/io"); err != nil {
		testbed.Skipf(t, "this system does not count the I/O of processes")
	}
	const limit = time.Minute
	for name, tc := range map[string]struct {
		binDir, line string
		silent       bool
	}{
		"transfer":            {"/bin", "10/99 kB (10%), 0/1 tablespace", false},
		"rewind":              {"/bin", "10/99 kB (10%) copied", false},
		"source's checkpoint": {"/bin", "waiting for checkpoint", true},
		"rest of the WAL":     {"/bin", "98/99 kB (99%), 1/1 tablespace", true},
		"clone command":       {"/elsewhere", "10/99 kB (10%), 0/1 tablespace", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			mock, printed, done := clock.NewMock(), make(chan string, 1), make(chan error, 1)
			b := &base{cfg: Config{BinDir: tc.binDir, timeouts: timeouts{Source: limit}}, clock: mock}
			began := mock.Now()
			go func() {
				done <- b.runCopyTool(t.Context(), process.Tool{
					Argv: []string{"/bin/sh", "-c", `echo "$0"; exec sleep 3600`, tc.line}, Line: func(text string) { printed <- text },
				})
			}()
			<-printed
			for len(done) == 0 {
				mock.Add(limit / 8)
				time.Sleep(5 * time.Millisecond) // lets the counters be read
			}
			err := <-done
			require.ErrorIs(t, err, context.DeadlineExceeded)
			if tc.silent {
				require.GreaterOrEqual(t, mock.Since(began), silentWorkFactor*limit)
			} else {
				require.ErrorContains(t, err, limit.String())
			}
		})
	}
}
