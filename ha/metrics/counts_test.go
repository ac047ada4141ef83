package metrics

import (
	"errors"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// TestOutagesByCause verifies that each outage is counted once, labeled with the event that ended
// it.
func TestOutagesByCause(t *testing.T) {
	t.Parallel()
	began := time.Unix(1000, 0)
	resume := func(e ha.Events) { e.Outage(ha.Outage{From: began, To: began.Add(time.Second)}) }
	gate := func(term uint64) func(ha.Events) {
		return func(e ha.Events) {
			e.Gate(ha.GateInfo{Term: term})
			if term > 1 { // The first term has no earlier write.
				e.Status(ha.NodeStatus{Admitted: true, Outage: ha.Outage{From: began}})
				resume(e)
			}
			e.Status(ha.NodeStatus{Admitted: true})
		}
	}
	election := func(id uint64, step string, report *record.Report) func(ha.Events) {
		return func(e ha.Events) { e.Election(ha.ElectionInfo{ID: id, Step: step, Report: report}) }
	}
	decided, byOperator := &record.Report{}, &record.Report{By: "ann"}
	for name, test := range map[string]struct {
		events []func(ha.Events)
		want   map[string]float64
	}{
		"the cluster is created":             {[]func(ha.Events){gate(1)}, nil},
		"PostgreSQL restart":                 {[]func(ha.Events){gate(2)}, map[string]float64{"restart": 1}},
		"a stall in a new cluster":           {[]func(ha.Events){gate(1), resume}, map[string]float64{"stall": 1}},
		"failover":                           {[]func(ha.Events){election(2, "voted", nil), election(2, "taken", decided), gate(2)}, map[string]float64{"failover": 1}},
		"an operator's failover":             {[]func(ha.Events){election(2, "taken", byOperator), gate(2)}, map[string]float64{"operator": 1}},
		"switchover":                         {[]func(ha.Events){election(2, "taken", nil), gate(2)}, map[string]float64{"switchover": 1}},
		"failover, then a restart":           {[]func(ha.Events){election(2, "taken", decided), gate(2), gate(2)}, map[string]float64{"failover": 1, "restart": 1}},
		"a term that never accepted clients": {[]func(ha.Events){election(2, "taken", decided), election(3, "taken", decided), gate(3)}, map[string]float64{"failover": 1}},
		"a lost election, then a start":      {[]func(ha.Events){gate(1), election(2, "voted", nil), election(3, "returned", nil), gate(3)}, map[string]float64{"restart": 1}},
	} {
		counts := newCounts(clock.NewMock(), nil)
		for _, emit := range test.events {
			emit(counts.events(ha.Events{}))
		}
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(counts.outageSeconds)
		families, err := registry.Gather()
		require.NoError(t, err)
		got := values(families)
		for _, cause := range []string{"failover", "operator", "switchover", "restart", "stall"} {
			require.InDelta(t, test.want[cause], got["pghad_outage_duration_seconds,cause="+cause], 0, "%s: %s", name, cause)
		}
	}
}

// TestCountsForwardCallbacks verifies that the caller's callbacks are still called.
func TestCountsForwardCallbacks(t *testing.T) {
	t.Parallel()
	var calls []string
	emit := func(what string) { calls = append(calls, what) }
	counts := newCounts(clock.NewMock(), nil)
	events := counts.events(ha.Events{
		Plan: func(ha.PlanInfo) { emit("plan") }, Rejoin: func(info ha.RejoinInfo) { emit(info.Action) }, Switchover: func(info ha.SwitchoverInfo) { emit(info.Phase) },
	})
	events.Plan(ha.PlanInfo{})
	for _, info := range []ha.RejoinInfo{{Action: "follow"}, {Action: "rewind", Err: errors.New("no")}, {Action: "clone"}, {Action: "beside"}} {
		events.Rejoin(info)
	}
	events.Switchover(ha.SwitchoverInfo{Phase: "failed"})
	events.Start(pg.RoleStandby)
	require.Equal(t, []string{"plan", "follow", "rewind", "clone", "beside", "failed"}, calls)

	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(counts.all()...)
	families, err := registry.Gather()
	require.NoError(t, err)
	got := values(families)
	require.InDelta(t, 2, got["pghad_data_copies_total,method=clone,result=ok"], 0)
	require.InDelta(t, 1, got["pghad_data_copies_total,method=rewind,result=failed"], 0)
	require.InDelta(t, 1, got["pghad_switchover_failures_total"], 0)
	require.InDelta(t, 1, got["pghad_postgres_starts_total"], 0)
}
