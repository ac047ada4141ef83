package ha

import (
	"bytes"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// TestProblemIsLoggedAtStartAndEnd verifies that a lasting problem is logged once when it starts
// and once when it ends, even if its reason changes in every step, and that a brief problem is not
// logged.
func TestProblemIsLoggedAtStartAndEnd(t *testing.T) {
	t.Parallel()
	b := quorum.Member{Node: "b", Incarnation: "2"}
	streams := observation{server: pg.Status{Receiver: &pg.Receiver{State: "streaming"}}}
	primary := observation{server: pg.Status{GateOpen: true, Senders: []pg.Walsender{{Name: "b.2", State: "streaming", Flush: 9}}}}
	primary.records.Quorum.Value.Config = quorum.Config{Mode: quorum.ModeQuorum, Members: []quorum.Member{b}, K: 1}
	alone := primary
	alone.server.Senders = nil
	silent := alone
	silent.server.Health = pg.HealthUnknown
	closed := alone
	closed.server.GateOpen = false
	for name, tc := range map[string]struct {
		action    role.Action
		well, ill observation
		failed    error
		begin     string
	}{
		"commits wait":          {role.Lead, primary, alone, nil, `level=ERROR msg="commits are blocked: too few replicas are streaming" needed=1 streaming=[] members=[b.2]`},
		"clients wait":          {role.Lead, primary, closed, nil, `level=ERROR msg="the primary is not accepting connections"`},
		"server state unknown":  {role.Lead, primary, silent, nil, `level=WARN msg="this node's reconcile steps are failing"`},
		"replica not streaming": {role.Follow, streams, observation{}, nil, `level=WARN msg="replication is not running"`},
		"steps fail":            {role.Follow, streams, streams, errors.New("no space left"), `level=WARN msg="this node's reconcile steps are failing"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			n := statusNode(slog.NewTextHandler(&log, nil))
			clk := clock.NewMock()
			n.cfg.Clock, n.cfg.Timing = clk, Timing{}.Defaults()
			n.leader.activeTerm = &activeTerm{}
			step := func(v observation, failed error) {
				clk.Add(time.Second)
				n.noteProblem(t.Context(), role.Plan{Action: tc.action}, v, "waits until "+clk.Now().String(), failed)
			}
			step(tc.well, nil)
			step(tc.ill, tc.failed)
			step(tc.well, nil)
			require.Empty(t, log.String(), "a brief problem must not be logged")
			for range 20 {
				step(tc.ill, tc.failed)
			}
			require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
			require.Contains(t, log.String(), tc.begin)
			require.Contains(t, log.String(), "reason=")
			log.Reset()
			step(tc.well, nil)
			step(tc.well, nil)
			require.Equal(t, 1, strings.Count(log.String(), "\n"), log.String())
			require.Contains(t, log.String(), "after=20s")
		})
	}
}

// TestProblemIsNotResolvedPrematurely verifies that a problem is not reported as resolved while its
// state is unknown, or because the node has stepped down.
func TestProblemIsNotResolvedPrematurely(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	n := statusNode(slog.NewTextHandler(&log, nil))
	clk := clock.NewMock()
	n.cfg.Clock, n.cfg.Timing = clk, Timing{}.Defaults()
	n.leader.activeTerm = &activeTerm{}
	step := func(action role.Action, v observation) {
		clk.Add(time.Second)
		n.noteProblem(t.Context(), role.Plan{Action: action}, v, "", nil)
	}
	for range 20 {
		step(role.Lead, observation{})
	}
	require.Contains(t, log.String(), clientsWait.begins)
	log.Reset()
	step(role.Lead, observation{storeErr: errors.New("no answer")})
	require.Empty(t, log.String())
	step(role.Follow, observation{server: pg.Status{Receiver: &pg.Receiver{State: "streaming"}}})
	require.Empty(t, log.String())
}
