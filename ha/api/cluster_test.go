package api_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// ordersRecords returns the records of a cluster whose second term began with a failover.
func ordersRecords() *stored.Cluster {
	a := stored.Host{Name: "a", Rec: record.Rec[stored.Member]{Value: stored.Member{State: "running", Role: "primary", APIURL: "http://a:8008", Timeline: 2, Incarnation: "1"}}}
	a.Value.SetAddress("a", 5432)
	b := stored.Host{Name: "b", Rec: record.Rec[stored.Member]{Value: stored.Member{
		State: "streaming", Role: "replica", Timeline: 2, Incarnation: "2", Received: 0x4000000, Replayed: 0x3fffff0, NoFailover: true, Pending: []string{"max_connections"},
	}}}
	b.Value.SetAddress("b", 5433)
	c := stored.Host{Name: "c", Rec: record.Rec[stored.Member]{Value: stored.Member{State: "stopped"}}}
	c.Value.SetAddress("c", 5432)
	records := &stored.Cluster{Leader: stored.Lock{Holder: "a", Created: 1}, Members: []stored.Host{a, b, c}}
	records.Status.Value = stored.Status{Term: 3, Leader: "a", Flushed: 0x4000010, Gate: "open", Nodes: map[string]stored.NodeStatus{
		"b": {Stream: "streaming"}, "c": {Stream: "none"}, "d": {Stream: "none", HeldWAL: 7 << 20, Seen: time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)},
	}}
	records.Failover.Value = stored.FailoverState{ID: 3, Phase: stored.PhaseTaken, Winner: quorum.Member{Node: "a", Incarnation: "1"}}
	records.Quorum.Value.Version = 1
	records.Quorum.Value.Config = quorum.Config{
		Mode: quorum.ModeQuorum, Primary: quorum.Member{Node: "a", Incarnation: "1"}, Members: []quorum.Member{{Node: "b", Incarnation: "2"}}, K: 1,
	}
	records.SwitchoverState.Value = record.SwitchoverScheduled
	records.Switchover.Value = stored.Switchover{Hostname: "a", Destination: "b", Due: time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)}
	records.History.Value = stored.History{
		{ID: 1, Primary: "b", Timeline: 1, Cause: stored.CauseCreated},
		{ID: 2, Primary: "a", Timeline: 2, Parent: 1, SwitchAt: 4096, At: "2026-01-01T00:00:00Z", Cause: stored.CauseFailover},
		{ID: 3, Primary: "a", Timeline: 2, Cause: stored.CauseReturned},
	}
	records.Config.Value.Values = map[string]json.RawMessage{"mode": json.RawMessage(`"quorum"`)}
	return records
}

func TestClusterState(t *testing.T) {
	t.Parallel()
	records := ordersRecords()
	node := statusFunc(func() ha.NodeStatus {
		return ha.NodeStatus{Name: "a", Cluster: "orders", Records: records, ReadAt: time.Unix(1000, 0)}
	})
	credentials := open(t, api.CredentialsConfig{Username: "pghad", Password: "x"})
	clk := clock.NewMock()
	clk.Set(time.Unix(1001, 0))
	h := newHandler(t, api.HandlerConfig{
		Promiser: member(alwaysPromise), Health: api.NodeHealth(node), Cluster: api.NodeCluster(node), Credentials: credentials, Clock: clk,
	})
	get := func(path string) (int, string) {
		r := request(http.MethodGet, path, "")
		r.SetBasicAuth("pghad", "x")
		response := do(h, r)
		return response.Code, response.Body.String()
	}
	for path, want := range map[string]string{
		"/cluster": `{"scope":"orders","dcs_last_seen":1000,"scheduled_switchover":{"at":"2026-01-02T03:04:05Z","from":"a","to":"b"},"members":[
			{"name":"a","role":"leader","state":"running","api_url":"http://a:8008","host":"a","port":5432,"timeline":2},
			{"name":"b","role":"quorum_standby","state":"streaming","host":"b","port":5433,"timeline":2,"pending_restart":true,"tags":{"nofailover":true},
				"lsn":"0/4000000","lag":16,"receive_lsn":"0/4000000","receive_lag":16,"replay_lsn":"0/3FFFFF0","replay_lag":32},
			{"name":"c","role":"replica","state":"stopped","host":"c","port":5432,
				"lsn":"unknown","lag":"unknown","receive_lsn":"unknown","receive_lag":"unknown","replay_lsn":"unknown","replay_lag":"unknown"}],
			"verdict":{"code":"accepting","text":"Accepting writes. Primary: a (timeline 2). Commits wait for b.","since":"","details":[
				"A switchover to b is scheduled for 2026-01-02T03:04:05Z; a will start it at most 5m0s late.",
				"d is offline: last seen 2026-01-02T03:00:00Z; 7 MB of WAL is retained for it until it returns or is removed."]},
			"absent":[{"name":"d","last_seen":"2026-01-02T03:00:00Z","held_wal_bytes":7340032,
				"why":"offline: last seen 2026-01-02T03:00:00Z; 7 MB of WAL is retained for it until it returns or is removed"}]}`,
		"/history": `[[1,4096,"failover","2026-01-01T00:00:00Z","a"]]`,
		"/config":  `{"mode":"quorum"}`,
	} {
		code, body := get(path)
		require.Equal(t, 200, code, path)
		require.JSONEq(t, want, body, path)
		require.Equal(t, 401, do(h, request(http.MethodGet, path, "")).Code, "without a password")
		require.Equal(t, 405, func() int {
			r := request(http.MethodPost, path, "{}")
			r.SetBasicAuth("pghad", "x")
			return do(h, r).Code
		}())
	}
	records.Members[1].Value.State = "running"
	_, body := get("/cluster")
	require.Contains(t, body, `"code":"unreachable"`, "b is not receiving WAL from a")
	require.Contains(t, body, `"state":"unreachable"`)
	clk.Add(time.Minute)
	_, body = get("/cluster")
	require.Contains(t, body, "1970-01-01T00:16:40Z")
	require.Contains(t, body, `"code":"unreported"`)

	code, body := get("/patroni")
	require.Equal(t, 200, code, "must succeed while PostgreSQL is not running")
	require.Contains(t, body, `"state":"unknown"`)

	records = &stored.Cluster{ConfigErr: errors.New("config: invalid")}
	code, _ = get("/config")
	require.Equal(t, 503, code, "an unreadable configuration must not be reported as empty")
	records = &stored.Cluster{}
	_, body = get("/config")
	require.JSONEq(t, `{}`, body)
	_, body = get("/history")
	require.JSONEq(t, `[]`, body)
	a := quorum.Member{Node: "a", Incarnation: "1"}
	records.History.Value = stored.History{
		{ID: 2, Primary: "b", Timeline: 2, Parent: 1, Loss: &record.Loss{Of: a, Doubtful: []quorum.Member{a}}}, // never promoted
		{ID: 3, Primary: "c", Timeline: 3, Parent: 1, SwitchAt: 4096},
		{ID: 4, Primary: "b", Timeline: 4, Parent: 3, SwitchAt: 8192},
	}
	_, body = get("/history")
	var switches [][]json.RawMessage
	require.NoError(t, json.Unmarshal([]byte(body), &switches))
	require.Len(t, switches[0], 6, "the first promotion after a lossy election reports the loss")
	require.JSONEq(t, `{"possible_loss":[`+string(stored.Encode(records.History.Value[0].Loss))+`]}`, string(switches[0][5]))
	require.Len(t, switches[1], 5)
	records = nil
	code, body = get("/cluster")
	require.Equal(t, 503, code)
	require.Contains(t, body, "have not been read yet")
}
