package ha

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
)

// TestRestartStageEndsWithTerm verifies that the leader discards the result of a stage that the end
// of the term interrupted, even if the stage returns before the step's own context is canceled.
func TestRestartStageEndsWithTerm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		term := &activeTerm{}
		term.ctx, term.cancel = context.WithCancelCause(t.Context())
		l := &leader{env: &env{cfg: NodeConfig{Clock: clock.New(), Timing: Timing{}.Defaults()}}, activeTerm: term}
		err := l.runRestart(t.Context(), func() error {
			term.cancel(lock.ErrExpired)
			return nil
		})
		term.background.Wait()
		require.ErrorIs(t, err, lock.ErrExpired)
	})
}
