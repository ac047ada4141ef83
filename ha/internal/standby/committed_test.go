package standby_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/internal/standby"
	"github.com/pghad/pghad/pg"
)

func TestConfirmation(t *testing.T) {
	t.Parallel()
	var c standby.Confirmation
	for _, step := range []struct {
		second     int64
		receiver   int
		held, want pg.LSN
	}{
		{0, 1, 100, 0},
		{0, 1, 150, 0}, // the source has not responded again
		{6, 1, 200, 0},
		{10, 1, 300, 100},
		{17, 2, 400, 100}, // a new connection does not confirm what the previous one sent
		{27, 2, 500, 400},
	} {
		server := pg.Status{Role: pg.RoleStandby, Timeline: 1, Replayed: step.held, Receiver: &pg.Receiver{PID: step.receiver}}
		c.Note(server, time.Unix(step.second, 0), 10*time.Second)
		require.Equal(t, step.want, c.Position.LSN, "%+v", step)
	}
}
