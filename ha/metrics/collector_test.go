package metrics

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// released lists all metrics with their types and labels, except scope and name. Users' dashboards
// and alerts depend on them, so entries may be added but never changed or removed.
const released = `
patroni_cluster_unlocked gauge
patroni_dcs_last_seen gauge
patroni_failsafe_mode_is_active gauge
patroni_is_paused gauge
patroni_pending_restart gauge
patroni_postgres_running gauge
patroni_postgres_server_version gauge
patroni_postgres_state gauge
patroni_postgres_streaming gauge
patroni_postgres_timeline gauge
patroni_postmaster_start_time gauge
patroni_primary gauge
patroni_quorum_standby gauge
patroni_replica gauge
patroni_standby_leader gauge
patroni_sync_standby gauge
patroni_version gauge
patroni_xlog_location counter
patroni_xlog_paused gauge
patroni_xlog_received_location counter
patroni_xlog_replayed_location counter
pghad_build_info gauge version
pghad_canceled_commits_protected gauge
pghad_cannot_commit gauge
pghad_data_copies_total counter method result
pghad_disk_full gauge
pghad_election_duration_seconds histogram
pghad_elections_total counter
pghad_hung gauge
pghad_last_change_timestamp_seconds gauge cause
pghad_logical_slot_survives_failover gauge database risk slot
pghad_member_flush_lag_bytes gauge member
pghad_member_replay_lag_bytes gauge member
pghad_multixact_age gauge
pghad_outage_duration_seconds histogram cause
pghad_postgres_starts_total counter
pghad_quorum_acks_available gauge
pghad_quorum_acks_missing gauge
pghad_quorum_acks_required gauge
pghad_quorum_nodes gauge
pghad_replay_behind gauge
pghad_replay_delayed gauge
pghad_slot_retained_wal_bytes gauge slot
pghad_source_lag_bytes gauge
pghad_source_streaming gauge
pghad_store_errors_total counter operation
pghad_store_request_duration_seconds histogram operation
pghad_switchover_failures_total counter
pghad_warnings gauge
pghad_witness gauge
pghad_witness_wal_bytes gauge
pghad_write_lease_remaining_seconds gauge
pghad_writes_refused gauge
pghad_xid_age gauge
pghad_zone_info gauge zone
`

// gather returns the metrics of a node with the given status.
func gather(t *testing.T, now time.Time, status ha.NodeStatus) []*dto.MetricFamily {
	t.Helper()
	clk := clock.NewMock()
	clk.Set(now)
	c := newCollector(status.Cluster, status.Name, clk)
	c.status = func() ha.NodeStatus { return status }
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	families, err := registry.Gather()
	require.NoError(t, err)
	return families
}

// values returns the samples keyed by "metric,label=value", omitting scope and name. For a
// histogram, the value is the sample count.
func values(families []*dto.MetricFamily) map[string]float64 {
	all := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			parts := []string{family.GetName()}
			for _, label := range m.GetLabel() {
				if label.GetName() != "scope" && label.GetName() != "name" {
					parts = append(parts, label.GetName()+"="+label.GetValue())
				}
			}
			name := strings.Join(parts, ",")
			switch {
			case m.GetGauge() != nil:
				all[name] = m.GetGauge().GetValue()
			case m.GetCounter() != nil:
				all[name] = m.GetCounter().GetValue()
			case m.GetHistogram() != nil:
				all[name] = float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return all
}

var now = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

// primary returns the status of primary a. Node b streams from a, c streams from b, and d is down.
func primary() ha.NodeStatus {
	records := &stored.Cluster{Leader: stored.Lock{Holder: "a", Created: 1}}
	records.Quorum.Value.Config = quorum.Config{
		Mode: quorum.ModeQuorum, Primary: quorum.Member{Node: "a", Incarnation: "1"}, K: 2,
		Members: []quorum.Member{{Node: "b", Incarnation: "1"}, {Node: "d", Incarnation: "1"}},
	}
	records.Members = []stored.Host{
		{Name: "a", Rec: record.Rec[stored.Member]{Value: stored.Member{Incarnation: "1"}}},
		{Name: "b", Rec: record.Rec[stored.Member]{Value: stored.Member{Incarnation: "1", Received: 10, Replayed: 10}}},
		{Name: "c", Rec: record.Rec[stored.Member]{Value: stored.Member{Incarnation: "1", Received: 3000, Replayed: 2000}}},
	}
	records.Failover.Value.ID = 3
	records.Status.Value = stored.Status{Leader: "a", Term: 3, Logical: pg.Logical{Slots: []pg.LogicalSlot{{Name: "cdc", Database: "app"}}}}
	records.History.Value = stored.History{
		{ID: 1, Primary: "a", At: "2026-01-01T00:00:00Z", Cause: stored.CauseCreated},
		{ID: 2, Primary: "b", At: "2026-01-01T00:00:01Z", Cause: stored.CauseFailover},
		{ID: 3, Primary: "a", At: "2026-01-01T00:00:02Z", Cause: stored.CauseFailover},
		{ID: 4, Primary: "a", At: "yesterday", Cause: stored.CauseSwitchover},
	}
	return ha.NodeStatus{
		Name: "a", Cluster: "orders", AgentVersion: "1.2", At: now, Term: 3, WritableUntil: now.Add(7 * time.Second), Timing: ha.Timing{}.Defaults(),
		Server: pg.Status{
			Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true, Flushed: 4096, Timeline: 3, Version: 150018,
			StartedAt: now.Add(-time.Hour), Pending: []string{"max_connections"},
			Senders:   []pg.Walsender{{Name: "b.1", State: "streaming", Flush: 4000, Replay: 3996}, {Name: "pg_basebackup", State: "backup"}},
			SlotsFrom: map[string]pg.LSN{"pghad_b": 4096, "pghad_d": 96, "lost": 0},
		},
		Warnings: []string{"b is unreachable"}, Records: records, ReadAt: now,
	}
}

func TestPrimary(t *testing.T) {
	t.Parallel()
	got := values(gather(t, now, primary()))
	for name, want := range map[string]float64{
		"patroni_version": 40104, "patroni_primary": 1, "patroni_replica": 0, "patroni_postgres_running": 1, "patroni_postgres_state": 5,
		"patroni_xlog_location": 4096, "patroni_xlog_received_location": 0, "patroni_postgres_timeline": 3, "patroni_postgres_server_version": 150018,
		"patroni_postmaster_start_time": float64(now.Unix() - 3600), "patroni_dcs_last_seen": float64(now.Unix()), "patroni_pending_restart": 1,
		"patroni_cluster_unlocked": 0, "patroni_is_paused": 0, "patroni_failsafe_mode_is_active": 0,
		"pghad_build_info,version=1.2": 1, "pghad_warnings": 1, "pghad_hung": 0, "pghad_disk_full": 0, "pghad_cannot_commit": 0, "pghad_write_lease_remaining_seconds": 7,
		"pghad_quorum_nodes": 3, "pghad_quorum_acks_required": 2, "pghad_quorum_acks_available": 1, "pghad_quorum_acks_missing": 1,
		"pghad_member_flush_lag_bytes,member=b": 96, "pghad_member_replay_lag_bytes,member=b": 100,
		"pghad_member_flush_lag_bytes,member=c": 1096, "pghad_member_replay_lag_bytes,member=c": 2096,
		"pghad_slot_retained_wal_bytes,slot=pghad_b": 0, "pghad_slot_retained_wal_bytes,slot=pghad_d": 4000, "pghad_slot_retained_wal_bytes,slot=lost": 0,
		"pghad_logical_slot_survives_failover,database=app,risk=version,slot=cdc": 0,
		"pghad_last_change_timestamp_seconds,cause=created":                       float64(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Unix()),
		"pghad_last_change_timestamp_seconds,cause=failover":                      float64(time.Date(2026, 1, 1, 0, 0, 2, 0, time.UTC).Unix()),
	} {
		require.Contains(t, got, name)
		require.InDelta(t, want, got[name], 0, name)
	}
	require.NotContains(t, got, "pghad_member_flush_lag_bytes,member=a")
	require.NotContains(t, got, "pghad_last_change_timestamp_seconds,cause=switchover", "a term with an invalid time must be skipped")
}

// TestExpiredWriteLease verifies that the primary-only metrics disappear when the write lease
// expires, even if the node's status has not been refreshed.
func TestExpiredWriteLease(t *testing.T) {
	t.Parallel()
	status := primary()
	got := values(gather(t, now.Add(8*time.Second), status))
	require.Zero(t, got["patroni_primary"])
	require.Zero(t, got["pghad_write_lease_remaining_seconds"])
	require.NotContains(t, got, "pghad_quorum_acks_missing")
	require.NotContains(t, got, "pghad_member_flush_lag_bytes,member=b")

	status.StoreErr = "away"
	got = values(gather(t, now, status))
	require.InDelta(t, 1, got["patroni_failsafe_mode_is_active"], 0)
	status.WritableUntil = now.Add(365 * 24 * time.Hour)
	require.True(t, math.IsInf(values(gather(t, now, status))["pghad_write_lease_remaining_seconds"], 1))
}

func TestWraparoundAndReplay(t *testing.T) {
	t.Parallel()
	status := primary()
	status.Server.WritesRefused, status.Server.XIDAge, status.Server.MultiXactAge = "limit", 7, 5
	got := values(gather(t, now, status))
	for name, want := range map[string]float64{
		"pghad_writes_refused": 1, "pghad_xid_age": 7, "pghad_multixact_age": 5, "pghad_replay_behind": 0, "patroni_primary": 1, "pghad_cannot_commit": 0,
	} {
		require.InDelta(t, want, got[name], 0, name)
	}
	behind := &status.Records.Members[len(status.Records.Members)-1]
	behind.Value.ReplayBehind, status.Name = true, behind.Name
	require.InDelta(t, 1, values(gather(t, now, status))["pghad_replay_behind"], 0)
}

func TestStandbyLeader(t *testing.T) {
	t.Parallel()
	const absent = -1
	for name, c := range map[string]struct {
		leader, reporter string
		source           record.Source
		streaming, lag   float64
	}{
		"streaming":                {"a", "a", record.Source{Address: "db1:5432", Streams: true, Lag: 7}, 1, 7},
		"unreachable source":       {"a", "a", record.Source{Trouble: "no answer"}, 0, absent},
		"a former leader's report": {"a", "b", record.Source{Address: "db1:5432", Streams: true}, 0, absent},
		"another leader":           {"b", "b", record.Source{Address: "db1:5432", Streams: true}, absent, absent},
	} {
		records := &stored.Cluster{StandbyLeader: stored.Lock{Holder: c.leader}}
		records.Status.Value = stored.Status{Leader: c.reporter, Source: &c.source}
		got := map[string]float64{"pghad_source_streaming": absent, "pghad_source_lag_bytes": absent}
		maps.Copy(got, values(gather(t, now, ha.NodeStatus{Name: "a", Records: records})))
		require.InDelta(t, c.streaming, got["pghad_source_streaming"], 0, name)
		require.InDelta(t, c.lag, got["pghad_source_lag_bytes"], 0, name)
	}
}

func TestReelectionIsARestart(t *testing.T) {
	t.Parallel()
	c := newCounts(clock.NewMock(), nil)
	records := &ha.Records{}
	records.History.Value = stored.History{{ID: 1, Primary: "a", Cause: stored.CauseCreated}}
	c.status = func() ha.NodeStatus { return ha.NodeStatus{Name: "a", Records: records} }
	c.onElection(ha.ElectionInfo{ID: 2, Step: "taken", Report: &record.Report{}})
	require.Equal(t, causeRestart, c.cause)
}

func TestPromotionOfAClusterIsNoFailover(t *testing.T) {
	t.Parallel()
	status := primary()
	history := &status.Records.History.Value
	*history = stored.History{{ID: 1, At: "2026-01-01T00:00:00Z", Cause: stored.CausePromoted}}
	c := newCollector("orders", "a", clock.NewMock())
	c.status = func() ha.NodeStatus { return status }
	registry := prometheus.NewPedanticRegistry()
	require.NoError(t, registry.Register(c))
	for term, cause := range []string{"promoted", "failover"} {
		id := uint64(term) + 2
		events := c.counts.events(ha.Events{})
		events.Election(ha.ElectionInfo{ID: id, Step: "taken", Report: &record.Report{}})
		events.Gate(ha.GateInfo{Term: id})
		events.Outage(ha.Outage{})
		*history = append(*history, stored.Term{ID: id, At: now.Format(time.RFC3339), Cause: stored.CauseFailover, Parent: 1, SwitchAt: 1})

		families, err := registry.Gather()
		require.NoError(t, err)
		got := values(families)
		require.InDelta(t, 1, got["pghad_outage_duration_seconds,cause="+cause], 0)
		require.InDelta(t, now.Unix(), got["pghad_last_change_timestamp_seconds,cause="+cause], 0)
	}
}

func TestWitness(t *testing.T) {
	t.Parallel()
	status := ha.NodeStatus{Witness: true, Settings: ha.Settings{Zone: "north"}, Server: pg.Status{
		Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RoleStandby, OldestWAL: 1000, Replayed: 5000,
	}}
	got := values(gather(t, now, status))
	for name, want := range map[string]float64{"pghad_witness": 1, "pghad_witness_wal_bytes": 4000, "pghad_zone_info,zone=north": 1, "patroni_replica": 0} {
		require.Contains(t, got, name)
		require.InDelta(t, want, got[name], 0, name)
	}
}

// TestScrapeBeforeFirstStatus verifies that a scrape works before the node has observed anything.
func TestScrapeBeforeFirstStatus(t *testing.T) {
	t.Parallel()
	got := values(gather(t, now, ha.NodeStatus{}))
	require.InDelta(t, -1, got["patroni_postgres_state"], 0)
	require.Zero(t, got["patroni_dcs_last_seen"])
	require.Zero(t, got["patroni_postmaster_start_time"])
}

// TestReleasedMetrics verifies that the list of released metrics is complete, that the manual
// documents each of them, and that the pghad_* metrics follow Prometheus's conventions.
func TestReleasedMetrics(t *testing.T) {
	t.Parallel()
	status := primary()
	status.Records.StandbyLeader.Holder = "a" // No real node has the metrics of both kinds of leaders.
	status.Records.Status.Value.Source = &record.Source{Address: "db1:5432"}
	families := gather(t, now, status)
	var list strings.Builder
	var ours bytes.Buffer
	for _, family := range families {
		var labels []string
		for _, label := range family.GetMetric()[0].GetLabel() {
			if label.GetName() != "scope" && label.GetName() != "name" {
				labels = append(labels, label.GetName())
			}
		}
		slices.Sort(labels)
		fmt.Fprintln(&list, strings.Join(append([]string{family.GetName(), strings.ToLower(family.GetType().String())}, labels...), " "))
		if strings.HasPrefix(family.GetName(), "pghad_") {
			_, err := expfmt.MetricFamilyToText(&ours, family)
			require.NoError(t, err)
		}
	}
	require.Equal(t, strings.TrimSpace(released), strings.TrimSpace(list.String()))

	problems, err := promlint.New(&ours).Lint()
	require.NoError(t, err)
	require.Empty(t, problems)

	manual, err := os.ReadFile("../../docs/metrics.md")
	require.NoError(t, err)
	for _, family := range families {
		require.Contains(t, string(manual), "`"+family.GetName(), "docs/metrics.md")
	}
}

// TestNewNodeRefuses verifies that NewNode returns the errors of ha.NewNode.
func TestNewNodeRefuses(t *testing.T) {
	t.Parallel()
	node, collector, err := NewNode(ha.NodeConfig{Cluster: "orders", Name: "a"})
	require.ErrorContains(t, err, "Store, Postgres and Disk are required")
	require.Nil(t, node)
	require.Nil(t, collector)
}
