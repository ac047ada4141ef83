package task

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

func TestWorkNeverOverlaps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var task Task
		var events []string
		work := func(ctx context.Context) {
			events = append(events, "start")
			<-ctx.Done()
			events = append(events, "end")
		}
		task.End()
		require.True(t, task.StartIfIdle(t.Context(), work))
		require.False(t, task.StartIfIdle(t.Context(), work))
		task.Start(t.Context(), work)
		task.End()
		require.Equal(t, []string{"start", "end", "start", "end"}, events)

		task.Start(t.Context(), func(context.Context) {})
		synctest.Wait()
		require.True(t, task.StartIfIdle(t.Context(), work), "work that has returned leaves the task idle")
		task.End()
	})
}
