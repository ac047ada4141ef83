package cli

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// TestScheduledRestarts verifies that each node gets the schedule, and that canceling succeeds even
// if a node no longer has a scheduled restart.
func TestScheduledRestarts(t *testing.T) {
	t.Parallel()
	flags := nodeFlags{at: "03:00", role: "replica", pending: true}
	require.NoError(t, flags.normalizeAt(time.Date(2026, 1, 2, 4, 0, 0, 0, time.UTC)))
	require.Equal(t, "2026-01-03T03:00:00Z", flags.at)
	require.ErrorContains(t, (&nodeFlags{at: "soon"}).normalizeAt(time.Now()), `invalid --at "soon"`)
	require.Error(t, (&nodeFlags{at: "03:00", cancel: true}).normalizeAt(time.Now()))

	var out bytes.Buffer
	var asked []string
	r := &nodeRun{app: &app{Out: &out, Err: &out}, send: func(_ context.Context, peer ha.Peer, method, path string, body, _ any) error {
		asked = append(asked, fmt.Sprint(peer.Name, " ", method, " ", path, " ", body))
		if method == http.MethodDelete && peer.Name == "c" {
			return &api.StatusError{Status: http.StatusNotFound}
		}
		return nil
	}}
	due := &record.ScheduledRestart{At: time.Now()}
	for name, scheduled := range map[string]*record.ScheduledRestart{"b": due, "c": due, "d": nil} {
		r.nodes = append(r.nodes, stored.Host{Name: name, Rec: record.Rec[stored.Member]{Value: stored.Member{APIURL: "http://" + name, ScheduledRestart: scheduled}}})
	}
	require.NoError(t, r.scheduleRestarts(t.Context(), &flags))
	require.Len(t, asked, 3)
	require.Contains(t, asked, "b POST /restart map[restart_pending:true role:replica schedule:2026-01-03T03:00:00Z]")
	require.Contains(t, out.String(), "at 2026-01-03T03:00:00Z")

	asked = nil
	require.NoError(t, r.cancelRestarts(t.Context()))
	require.ElementsMatch(t, []string{"b DELETE /restart <nil>", "c DELETE /restart <nil>"}, asked)
	r.nodes = nil
	require.ErrorContains(t, r.cancelRestarts(t.Context()), "no restart is scheduled")
}
