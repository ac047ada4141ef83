package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
)

// TestInterruptedWait verifies that an interrupt after a request was stored is not reported as
// "nothing was changed".
func TestInterruptedWait(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	stands := task.Exit(task.ExitFailed, errors.New("interrupted; the request stands"))
	require.Equal(t, stands, (&client{}).words(ctx, stands))
	require.ErrorContains(t, (&client{}).words(ctx, context.Canceled), "nothing was changed")
}

func TestExitCode(t *testing.T) {
	t.Parallel()
	problem := &config.Error{Problems: []config.Problem{{Where: "f:1:2", Key: "k", Sentence: "is wrong"}}}
	tests := []struct {
		err  error
		code int
		said string
	}{
		{nil, task.ExitDone, ""},
		{task.Usage(errors.New("unknown flag")), task.ExitUsage, "pghad: unknown flag; see pghad --help\n"},
		{fmt.Errorf("load: %w", problem), task.ExitUsage, "f:1:2: k: is wrong\n"},
		{fmt.Errorf("node a: %w: hands off", ha.ErrForeignData), task.ExitUsage, "pghad: node a: data directory belongs to another cluster: hands off\n"},
		{fmt.Errorf("write: %w", dcs.ErrAmbiguous), task.ExitUnknown, "pghad: write: outcome unknown\n"},
		{fmt.Errorf("write: %w", dcs.ErrConflict), task.ExitRefused, "pghad: write: transaction condition failed\n"},
		{fmt.Errorf("read: %w", dcs.ErrUnavailable), task.ExitFailed, "pghad: read: store unavailable\n"},
		{fmt.Errorf("switchover %w: maintenance", admin.ErrRefused), task.ExitRefused, "pghad: switchover refused: maintenance\n"},
		{fmt.Errorf("write: %w: %w", dcs.ErrAmbiguous, admin.ErrRefused), task.ExitUnknown, "pghad: write: outcome unknown: refused\n"},
		{task.Unknown(errors.New("it goes on")), task.ExitUnknown, "pghad: it goes on\n"},
		{errors.New("anything else"), task.ExitFailed, "pghad: anything else\n"},
	}
	for _, tt := range tests {
		var out bytes.Buffer
		report(&out, tt.err)
		require.Equal(t, tt.said, out.String())
		require.Equal(t, tt.code, exitCode(tt.err), "%v", tt.err)
	}
}
