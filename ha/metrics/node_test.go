package metrics_test

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/hatest"
	"github.com/pghad/pghad/ha/metrics"
)

// changes is a plan with a failover, a switchover, and a crashed server that is restarted in place.
const changes = `
seed 17
nodes 3
clients 3 every=400ms
length 150s
servers slowdown=1 retry=1s
timing ttl=10s renew=3s margin=2s observe=1s request=2s removal=5s election=10s
network min=200µs max=2ms tail=100ms
mode quorum

at 20s crash leader for 30s
at 70s switchover best
at 100s kill-server leader
`

// TestChangesAreCounted verifies that the nodes of a simulated cluster together count each event
// exactly once.
func TestChangesAreCounted(t *testing.T) {
	t.Parallel()
	plan, err := hatest.ParsePlan(changes)
	require.NoError(t, err)
	var mu sync.Mutex
	counted, sums := map[string]uint64{}, map[string]float64{}
	agent := func(ctx context.Context, env hatest.Env) error {
		node, collector, err := metrics.NewNode(ha.NodeConfig{
			Cluster: "sim", Name: env.Name, Store: env.Store, Postgres: env.Postgres, Disk: env.Disk, Host: env.Address, Port: env.Port, Place: env.Address,
			Timing: plan.Timing, Bootstrap: env.Name == "a", API: env.API, Clock: env.Clock, Wall: env.Wall, Rand: env.Rand,
			Logger: env.Logger, Effects: env.Effects,
		})
		if err != nil {
			return err
		}
		err = node.Run(ctx)

		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(collector)
		families, gathering := registry.Gather()
		mu.Lock()
		defer mu.Unlock()
		if gathering != nil {
			t.Error(gathering)
		}
		for _, family := range families {
			for _, m := range family.GetMetric() {
				parts := []string{family.GetName()}
				for _, label := range m.GetLabel() {
					if label.GetName() == "cause" || label.GetName() == "operation" {
						parts = append(parts, label.GetValue())
					}
				}
				key := strings.Join(parts, " ")
				counted[key] += uint64(m.GetCounter().GetValue()) + m.GetHistogram().GetSampleCount()
				sums[key] += m.GetHistogram().GetSampleSum()
			}
		}
		return err
	}
	result := hatest.SimulateAgent(t, plan, agent, nil)
	require.Nil(t, result.Violation)
	for name, want := range map[string]uint64{
		"pghad_outage_duration_seconds failover": 1, "pghad_outage_duration_seconds switchover": 1, "pghad_outage_duration_seconds restart": 1,
		"pghad_outage_duration_seconds operator": 0, "pghad_elections_total": 1, "pghad_election_duration_seconds": 1, "pghad_switchover_failures_total": 0,
	} {
		require.Equal(t, want, counted[name], name)
	}
	for _, cause := range []string{"failover", "switchover", "restart"} {
		require.Positive(t, sums["pghad_outage_duration_seconds "+cause], cause)
	}
	require.GreaterOrEqual(t, counted["pghad_postgres_starts_total"], uint64(3))
	for _, operation := range []string{"list", "commit", "open_session", "renew_session"} {
		require.Positive(t, counted["pghad_store_request_duration_seconds "+operation], operation)
	}
}
