package soak

import (
	"context"
	"flag"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

var spend = flag.Duration("spend", 10*time.Minute, "duration of the soak test")

const (
	// survivor is the node that no event kills, so that its processes can show a leak.
	survivor = "c"
	// eventsPerRun sets the interval between events, which is at most maxEventInterval.
	eventsPerRun     = 12
	maxEventInterval = 2 * time.Minute
	sampleInterval   = 2 * time.Second
	waitTimeout      = 3 * time.Minute
)

func TestMain(m *testing.M) { os.Exit(testbed.RunIsolated(m)) }

// soak is a running cluster with a proxy and clients.
type soak struct {
	*testbed.Cluster

	t        *testing.T
	dir      string
	binary   string
	monitor  *http.Client
	term     uint64 // the term that the last event has left
	primary  string
	measured measurements
}

func TestSoak(t *testing.T) {
	prove.Only(t, "soak")
	s := start(t)
	direct := s.startClients("direct", s.Target())
	proxied := s.startClients("proxy", s.startProxy())

	events := []func(){s.switchOver, s.killReplica, s.killPrimary, s.crashServer}
	interval := min(*spend/eventsPerRun, maxEventInterval)
	began := time.Now()
	count := 0
	for ; time.Since(began) < *spend; count++ {
		next := time.Now().Add(interval)
		events[count%len(events)]()
		require.NoError(t, direct.AwaitWrite(s.deadline(), direct.Ledger.Now()))
		require.NoError(t, proxied.AwaitWrite(s.deadline(), proxied.Ledger.Now()))
		s.completeSegments()
		s.rest(began, next)
	}

	t.Logf("%d events and %d terms in %s", count, s.term, time.Since(began).Round(time.Second))
	s.requireAllRows(direct)
	s.requireAllRows(proxied)
	for _, trend := range s.measured.trends() {
		t.Log(trend)
		if trend.isLeak() {
			t.Errorf("%s has grown by more than %s", trend.name, trend.format(trend.allowance()))
		}
	}
}

func start(t *testing.T) *soak {
	t.Helper()
	s := &soak{t: t, dir: testbed.Dir(t), measured: measurements{}}
	var err error
	s.binary, err = testbed.Build(t.Context(), testbed.Dir(t), "pghad")
	require.NoError(t, err)
	store := &testbed.Store{Kind: testbed.StoreEmbedded}
	s.Cluster, _ = testbed.StartCluster(t, testbed.ClusterConfig{
		Binary: s.binary, Dir: s.dir, Init: true, Net: testbed.StartNet(t), Store: store,
		// WAL must be recycled within the warm-up, so that a slot that retains it shows as growth.
		Parameters: map[string]string{"checkpoint_timeout": "30s", "min_wal_size": "32MB", "wal_keep_size": "64MB"},
	})
	s.monitor = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{TLSClientConfig: store.TLS.Clone()}}
	require.NoError(t, workload.CreateTable(s.deadline(), s.Target()))
	s.settle()
	return s
}

// deadline returns the context for one wait.
func (s *soak) deadline() context.Context {
	ctx, cancel := context.WithTimeout(s.t.Context(), waitTimeout)
	s.t.Cleanup(cancel)
	return ctx
}

func (s *soak) startProxy() workload.Target {
	t := s.t
	agents := []string{s.AgentURL("a"), s.AgentURL("b")}
	// A process whose arguments name a node's directory would be killed with that node.
	caFile := filepath.Join(s.dir, "ca.crt")
	require.NoError(t, os.Link(s.CAFile(), caFile))
	proxy, err := testbed.NewAppProxy(s.binary, filepath.Join(s.dir, "proxy"), agents, caFile)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, proxy.Kill()) })
	require.NoError(t, proxy.Start(s.deadline()))
	host, portText, err := net.SplitHostPort(proxy.Address)
	require.NoError(t, err)
	port, err := strconv.Atoi(portText)
	require.NoError(t, err)
	target := s.Target()
	target.Nodes = []workload.Node{{Name: "proxy", Host: host, Port: port}}
	return target
}

// startClients starts two writers, with five commits a second each.
func (s *soak) startClients(name string, target workload.Target) *testbed.Load {
	t := s.t
	load := &testbed.Load{}
	require.NoError(t, load.OpenLedger(filepath.Join(s.dir, name+".ledger")))
	target.PollEvery = 100 * time.Millisecond
	var err error
	load.Writers, err = workload.StartWriters(workload.WritersConfig{Target: target, Ledger: load.Ledger, Count: 2, Every: 200 * time.Millisecond})
	require.NoError(t, err)
	t.Cleanup(func() { _ = load.StopClients() }) // requireAllRows has reported any error
	return load
}

func (s *soak) requireAllRows(load *testbed.Load) {
	t := s.t
	require.NoError(t, load.StopClients())
	require.NoError(t, load.Ledger.Close())
	report, err := workload.Check(s.deadline(), workload.CheckConfig{Ledger: load.LedgerPath, Target: s.Target(), CatchUp: time.Minute})
	require.NoError(t, err)
	require.Equal(t, workload.VerdictOK, report.Verdict(), "%+v", report)
	require.Empty(t, report.Absent)
	t.Logf("%s: all %d acknowledged rows are on every node", filepath.Base(load.LedgerPath), report.Acknowledged)
}

// settle waits for a healthy cluster, and returns the terms that have begun since the last call.
func (s *soak) settle() (begun []stored.Term) {
	records, err := s.AwaitReady(s.deadline(), quorum.ModeQuorum)
	require.NoError(s.t, err)
	for _, term := range records.History.Value {
		if term.ID > s.term {
			begun = append(begun, term)
		}
	}
	s.term = records.Failover.Value.ID
	s.primary = records.Leader.Holder
	return begun
}

// requireTerms waits for a healthy cluster, and requires that exactly the given changes of the
// primary have happened. A primary that only resumes its leadership is no change.
func (s *soak) requireTerms(want ...stored.Cause) {
	s.t.Helper()
	var causes []stored.Cause
	begun := s.settle()
	for _, term := range begun {
		if term.Cause != stored.CauseReturned {
			causes = append(causes, term.Cause)
		}
	}
	require.Equal(s.t, want, causes, "a change of the primary without a cause: %+v", begun)
}

// completeSegments advances the WAL by two segments. The clients alone take a quarter of an hour for
// one, so pg_wal would still be filling up to wal_keep_size after the warm-up.
func (s *soak) completeSegments() {
	for range 2 {
		_, err := s.Query(s.deadline(), s.primary, "SELECT pg_logical_emit_message(false, 'soak', ''), pg_switch_wal()")
		require.NoError(s.t, err)
	}
}

// rest scrapes the survivor's metrics and takes samples until the next event is due.
func (s *soak) rest(began, until time.Time) {
	for first := true; first || time.Now().Before(until); first = false {
		response, err := s.monitor.Get(s.AgentURL(survivor) + "/metrics")
		require.NoError(s.t, err)
		_, err = io.Copy(io.Discard, response.Body)
		require.NoError(s.t, err)
		require.NoError(s.t, response.Body.Close())
		require.NoError(s.t, s.measured.sample(s.dir, time.Since(began)))
		require.NoError(s.t, timectx.Pause(s.t.Context(), sampleInterval))
	}
	s.requireTerms()
}

// victim returns a replica that may be killed.
func (s *soak) victim() string {
	if s.primary == "a" {
		return "b"
	}
	return "a"
}

func (s *soak) switchOverTo(node string) {
	_, err := s.Command(s.deadline(), "switchover", "--to", node, "--yes")
	require.NoError(s.t, err)
	s.requireTerms(stored.CauseSwitchover)
}

// switchOver makes the survivor the primary, so that it also goes through a term of its own.
func (s *soak) switchOver() {
	if s.primary == survivor {
		s.switchOverTo(s.victim())
	} else {
		s.switchOverTo(survivor)
	}
}

func (s *soak) killReplica() {
	victim := s.victim()
	require.NoError(s.t, s.KillNode(victim))
	require.NoError(s.t, s.StartNode(victim))
	s.requireTerms()
}

func (s *soak) killPrimary() {
	if s.primary == survivor {
		s.switchOverTo(s.victim())
	}
	victim := s.primary
	require.NoError(s.t, s.AwaitFastFailover(s.deadline()))
	require.NoError(s.t, s.KillNode(victim))
	_, err := s.AwaitLeader(s.deadline(), victim)
	require.NoError(s.t, err)
	require.NoError(s.t, s.StartNode(victim))
	s.requireTerms(stored.CauseFailover)
}

// crashServer kills only the postmaster of a replica.
func (s *soak) crashServer() {
	require.NoError(s.t, s.KillPostmaster(s.victim()))
	s.requireTerms()
}
