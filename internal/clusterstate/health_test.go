package clusterstate_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// change modifies a healthy cluster.
type change func(*clusterstate.Reading)

// members sets the members of the embedded etcd. A capital letter is a member that is down.
func members(names string) change {
	return func(r *clusterstate.Reading) {
		r.Store = &clusterstate.EmbeddedStore{}
		for name := range strings.SplitSeq(names, "") {
			node := strings.ToLower(name)
			r.Store.Members = append(r.Store.Members, clusterstate.StoreMember{Node: node, Votes: true, Responds: node == name})
		}
	}
}

func setting(key string, values ...string) change {
	return func(r *clusterstate.Reading) {
		for i, value := range values {
			r.Members[i].Value.Config = &record.ConfigState{Settings: map[string]string{"strict": "true", key: value}}
		}
	}
}

func refusing(r *clusterstate.Reading) {
	r.Status.Value.WritesRefused, r.Status.Value.CannotCommit = "limit", "limit"
}

func replayBehind(r *clusterstate.Reading) { r.Members[2].Value.ReplayBehind = true }

func replayStopped(node int) change {
	return func(r *clusterstate.Reading) {
		r.Members[node].Value.ReplayStopped = "paused"
		r.Members[node].Value.ReplayBehind = true
	}
}

func TestRefusingVerdict(t *testing.T) {
	t.Parallel()
	r := clusterstate.Reading{Cluster: clusterWithLeader(0)}
	refusing(&r)
	require.Equal(t, clusterstate.Refusing, r.Judge().Code)
	r.Members[0].Value.NoRoom = true
	require.Equal(t, clusterstate.Full, r.Judge().Code)
	r.Members[0].Value.NoRoom, r.Status.Value.CannotCommit = false, "I/O error"
	require.Equal(t, clusterstate.Stalled, r.Judge().Code)

	r = clusterstate.Reading{Cluster: clusterWithLeader(0), Stale: time.Unix(1, 0), ServingPrimary: "a", WritesRefused: "limit"}
	require.Equal(t, clusterstate.Refusing, r.Judge().Code, "the primary knows without the store")
}

func TestHealth(t *testing.T) {
	t.Parallel()
	lastDown := func(r *clusterstate.Reading) { r.Members = r.Members[:len(r.Members)-1] }
	noFailover := func(r *clusterstate.Reading) {
		r.Members[1].Value.NoFailover, r.Members[2].Value.NoFailover = true, true
	}
	for name, c := range map[string]struct {
		replicas  string
		changes   []change
		tolerated int
		codes     string
	}{
		"three nodes":               {"bc", []change{members("abc")}, 1, ""},
		"four nodes":                {"bcd", []change{members("abcd")}, 1, ""},
		"five nodes":                {"bcde", []change{members("abcde")}, 2, ""},
		"five nodes, three members": {"bcde", []change{members("abc")}, 1, "store_members"},
		"three nodes, two members":  {"bc", []change{members("ab")}, 0, "store_members"},
		"one of five down":          {"bcde", []change{lastDown, members("abcdE")}, 1, "node_down store_member_down"},
		"one of four down":          {"bcd", []change{lastDown, members("abcD")}, 0, "node_down store_member_down"},
		"one of three down":         {"bc", []change{lastDown}, 0, "node_down standbys"},
		"only the member is down":   {"bc", []change{members("abC")}, 0, "store_member_down"},
		"two nodes":                 {"b", nil, 0, "standbys"},
		"two nodes without strict":  {"b", []change{setting("strict", "false", "false")}, 1, "strict_off"},
		"strict off on one node":    {"b", []change{setting("strict", "false", "true")}, 0, "standbys strict_off config_differs"},
		"preserved replica":         {"bc", []change{func(r *clusterstate.Reading) { r.Members[2].Value.Preserved = "why" }}, 0, "preserved standbys"},
		"stray node":                {"bc", []change{func(r *clusterstate.Reading) { r.Strays = []stored.Stray{{Node: "c"}} }}, 1, "stray"},
		"failing archive":           {"bc", []change{func(r *clusterstate.Reading) { r.Members[0].Value.ArchiveProblem = "why" }}, 1, "archive"},
		"approaching wraparound":    {"bc", []change{func(r *clusterstate.Reading) { r.Members[0].Value.Wraparound = "age" }}, 1, "wraparound"},
		"at the wraparound limit":   {"bc", []change{refusing}, 0, "no_writes wraparound"},
		"replay is behind":          {"bc", []change{replayBehind}, 1, "replay_lag"},
		"behind, but only a voter":  {"bc", []change{replayBehind, func(r *clusterstate.Reading) { r.Members[2].Value.NoFailover = true }}, 1, "replay_lag"},
		"behind, but neither a voter nor a candidate": {"bcd", []change{replayBehind, func(r *clusterstate.Reading) {
			r.Members[2].Value.NoFailover, r.Quorum.Value.K = true, 1
			r.Quorum.Value.Members = slices.Delete(r.Quorum.Value.Members, 1, 2)
		}}, 1, ""},
		"replay has stopped":         {"bcde", []change{replayStopped(2)}, 0, "replay_lag"},
		"no candidate":               {"bc", []change{noFailover}, 0, "candidates"},
		"archive command is missing": {"bc", []change{setting("postgres.archive.command", "1a", "1a", "")}, 1, "config_differs"},
		"node of an old version":     {"bc", []change{setting("postgres.archive.command", "1a", "1a")}, 1, ""},
		"no leader":                  {"bc", []change{func(r *clusterstate.Reading) { r.Leader = stored.Lock{} }}, 0, "no_writes"},
		"no majority": {"bc", []change{func(r *clusterstate.Reading) {
			r.Store = &clusterstate.EmbeddedStore{Err: errors.New("no majority")}
		}}, 0, "store_member_down"},
		"async": {"b", []change{func(r *clusterstate.Reading) { r.Quorum.Value.Mode, r.Quorum.Value.K = quorum.ModeAsync, 0 }}, 1, ""},
		"new replica is not in the quorum yet": {"bc", []change{func(r *clusterstate.Reading) {
			r.Members[2].Value.Incarnation = "new"
		}}, 0, "standbys"},
	} {
		var replicas []stored.Host
		for node := range strings.SplitSeq(c.replicas, "") {
			replicas = append(replicas, host(node, stored.Member{State: "streaming", Incarnation: "1"}))
		}
		reading := clusterstate.Reading{Cluster: clusterWithLeader((len(replicas)+1)/2, replicas...)}
		for _, change := range c.changes {
			change(&reading)
		}
		health := reading.Health()
		var codes []string
		for _, warning := range health.Warnings {
			require.Contains(t, warn.HealthCodes(), warn.Code(warning.Code))
			codes = append(codes, warning.Code)
		}
		require.Equal(t, c.codes, strings.Join(codes, " "), name)
		require.Equal(t, c.tolerated, health.Tolerated, name)
		require.Equal(t, c.tolerated > 0, health.Healthy, name)
	}
}

func TestHealthOfSite(t *testing.T) {
	t.Parallel()
	reports := func(code warn.Code) change {
		return func(r *clusterstate.Reading) {
			r.Members[0].Value.Warnings, r.Members[0].Value.WarningCodes = []string{"text"}, []string{string(code)}
		}
	}
	for name, c := range map[string]struct {
		change  change
		healthy bool
		codes   string
	}{
		"complete":        {func(*clusterstate.Reading) {}, true, ""},
		"other site down": {reports(warn.OtherSite), true, "other_site"},
		"two primaries":   {reports(warn.BothSitesWrite), false, "both_sites_write"},
		"no archive":      {reports(warn.SiteIncomplete), false, "site_incomplete"},
		"wrong password":  {reports(warn.AppPassword), false, "site_incomplete"},
		"no slot":         {func(r *clusterstate.Reading) { r.Status.Value.Slots = nil }, false, "site_incomplete"},
		"failing archive": {func(r *clusterstate.Reading) { r.Members[0].Value.ArchiveProblem = "why" }, false, "archive site_incomplete"},
	} {
		replica := stored.Member{State: "streaming", Incarnation: "1"}
		reading := clusterstate.Reading{Cluster: clusterWithLeader(1, host("b", replica), host("c", replica))}
		setting(clusterstate.SettingSite, "west 10.2.0.11")(&reading)
		reading.Status.Value.Slots = map[string]pg.LSN{stored.SiteSlot: 1}
		c.change(&reading)
		health := reading.Health()
		codes, _ := warn.Split(health.Warnings)
		require.Equal(t, c.codes, strings.Join(codes, " "), name)
		require.Equal(t, c.healthy, health.Healthy, name)
		require.Equal(t, 1, health.Tolerated, name)
	}
}
