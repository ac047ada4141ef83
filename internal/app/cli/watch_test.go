package cli

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWatchInterval(t *testing.T) {
	t.Parallel()
	for every, want := range map[string]time.Duration{"5": 5 * time.Second, "0.5": time.Second / 2, "2m": 2 * time.Minute, "": 0} {
		got, err := (&readerFlags{every: every}).pause()
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	got, err := (&readerFlags{watch: true}).pause()
	require.NoError(t, err)
	require.Equal(t, watchInterval, got)
	for _, every := range []string{"soon", "-1s", "0"} {
		_, err := (&readerFlags{every: every}).pause()
		require.ErrorContains(t, err, "invalid --every")
	}
}

// TestRepeat verifies that an error is displayed in place of the result and does not stop the
// refresh.
func TestRepeat(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	a := &app{Out: &out}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	looks := 0
	err := a.repeat(ctx, time.Millisecond, func(once *app) error {
		switch looks++; looks {
		case 2:
			return errors.New("the store is away")
		case 4:
			cancel()
		}
		return once.print("a leads\n")
	})
	require.NoError(t, err)
	require.Equal(t, "a leads\npghad: the store is away\na leads\n", out.String())
}
