package routes

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/timectx"
)

// TestOutage verifies that only a commit ends an outage, whichever client it comes from.
func TestOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var app application
		after := func(d time.Duration, client int, err error) {
			require.NoError(t, timectx.Pause(t.Context(), d))
			app.record(client, time.Now(), err)
		}
		after(time.Minute, 0, nil)
		require.Zero(t, app.takeCount().OutageMS)
		after(time.Second, 0, errors.New("refused"))
		after(2*time.Second, 1, nil)
		after(time.Second, 0, nil)
		require.Equal(t, Count{Requests: 3, Failed: 1, OutageMS: 3000, FirstError: "refused"}, app.takeCount())
	})
}
