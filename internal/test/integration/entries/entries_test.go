package entries_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/integration/entries"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const (
	cluster    = "shop"
	first      = "a"
	password   = "not-a-secret"
	clientRule = "host all postgres samenet trust"
)

var nodes = []string{first, "b", "c"}

// TestEntryPoints judges each way of creating a cluster. The conversion by pghad init --existing needs
// systemd, so the package lifecycle passes that one to the same judge.
func TestEntryPoints(t *testing.T) {
	t.Parallel()
	prove.Only(t, "entries")
	for _, entry := range []struct {
		name   string
		create func(*site)
	}{
		{"init", (*site).initCluster},
		{"go install", (*site).goInstall},
		{"migrate", (*site).migrate},
		{"hand-written file", func(s *site) { s.writeFiles("") }},
		{"own supervisor", (*site).supervise},
		{"agent.Run", func(s *site) { s.embed("agent.Run"); s.writeFiles("") }},
		{"ha.Node", func(s *site) { s.embed("ha.Node"); s.writeLibraryFiles() }},
		{"ha.Instance", func(s *site) { s.embed("ha.Instance"); s.writeLibraryFiles() }},
	} {
		t.Run(entry.name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			entry.create(s)
			s.judge()
		})
	}
}

// site has three hosts in network namespaces.
type site struct {
	*testbed.Site
	t      *testing.T
	binDir string
	store  *testbed.Store // nil for the embedded store
	sync   bool           // the cluster is in sync mode
	login  string         // connection parameters other than the host
}

func newSite(t *testing.T) *site {
	t.Helper()
	network := testbed.StartNet(t)
	s := &site{t: t, binDir: testbed.NeedPostgres(t), login: "user=postgres"}
	s.Site = testbed.StartSite(t, testbed.Site{Dir: testbed.Dir(t), Net: network})
	for _, node := range nodes {
		_, err := network.Host(t.Context(), node)
		require.NoError(t, err)
	}
	return s
}

func (s *site) host(node string) *testbed.Host {
	host, err := s.Net.HostOf(node)
	require.NoError(s.t, err)
	return host
}

func (s *site) judge() {
	c := entries.Cluster{Servers: map[string]*pgconn.Config{}, SyncMode: s.sync}
	for _, node := range nodes {
		config, err := pgconn.ParseConfig("host=" + s.host(node).Address() + " " + s.login)
		require.NoError(s.t, err)
		c.Servers[node] = config
	}
	c.Isolate = func(node string) func() {
		others := slices.DeleteFunc(slices.Clone(nodes), func(other string) bool { return other == node })
		if s.store != nil {
			others = append(others, s.store.Hosts...)
		}
		heal, err := s.Net.Cut(s.t.Context(), testbed.Cut{From: []string{node}, To: others})
		require.NoError(s.t, err)
		return func() { require.NoError(s.t, heal()) }
	}
	c.KillAgent = func(node string) func() {
		require.Error(s.t, s.Signal(syscall.SIGKILL, node))
		return func() { s.Start(node) }
	}
	entries.Judge(s.t, c)
}

func (s *site) layout() testbed.Layout {
	return testbed.Layout{Cluster: cluster, Names: nodes, BinDir: func(string) string { return s.binDir }}
}

func (s *site) initCluster() {
	require.NoError(s.t, s.Init(s.layout()))
	s.Start(nodes...)
	secret, err := os.ReadFile(filepath.Join(s.Dir, first, "pghad", "database-password"))
	require.NoError(s.t, err)
	s.login = "user=" + cluster + " password=" + string(secret)
}

// goInstall has a pghad without the module beside it, and follows the error of pghad init.
func (s *site) goInstall() {
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.Dir, "modules")))
	s.binDir = testbed.CopyPostgres(s.t)
	refusal := s.Init(s.layout())
	require.ErrorContains(s.t, refusal, "postgres.protect_commits: false")
	command := regexp.MustCompile("run `sudo ([^`]*)`").FindStringSubmatch(refusal.Error())
	require.NotNil(s.t, command, refusal)
	output, err := exec.CommandContext(s.t.Context(), "sh", "-c", command[1]).CombinedOutput()
	require.NoError(s.t, err, "%s", output)
	require.NoError(s.t, os.Remove(filepath.Join(s.Dir, first)), "the refusal must leave nothing behind")
	s.initCluster()
}

func (s *site) startStore() {
	s.store = testbed.StartStore(s.t, testbed.StoreConfig{Dir: filepath.Join(s.Dir, "store"), Net: s.Net})
	for _, node := range nodes {
		require.NoError(s.t, s.Account.MakeDir(filepath.Join(s.Dir, node)))
	}
}

func (s *site) write(path, text string) {
	require.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
	require.NoError(s.t, s.Account.Own(path))
}

// writeFiles starts a cluster from hand-written files. In the extra lines of the section postgres, DATA
// stands for the data directory.
func (s *site) writeFiles(extra string) {
	s.startStore()
	for _, node := range nodes {
		s.write(s.File(node), fmt.Sprintf(`cluster: %s
node: %s
bootstrap: %t
trusted_network: true
dcs: {endpoints: ['%s']}
api: {username: pghad, password: %s}
postgres:
  bin_dir: %s
  data_dir: %s
  replication: {password: %[5]s}
  hba: [%[8]s]
%s`, cluster, node, node == first, s.store.Endpoints[0], password, s.binDir, s.Data(node), clientRule, strings.ReplaceAll(extra, "DATA", s.Data(node))))
	}
	s.Start(nodes...)
}

func (s *site) supervise() {
	s.writeFiles(fmt.Sprintf("  commands: {start: [%s, -D, DATA, -l, DATA.log, start], stop: [%[1]s, -D, DATA, stop]}\n", filepath.Join(s.binDir, "pg_ctl")))
}

func (s *site) embed(program string) {
	testbed.ProvideModule(s.t)
	self, err := os.Executable()
	require.NoError(s.t, err)
	s.Agent = self
	s.Env = []string{programVariable + "=" + program}
}

func (s *site) writeLibraryFiles() {
	s.startStore()
	for _, node := range nodes {
		text, err := json.Marshal(libraryConfig{Name: node, Host: s.host(node).Address(), BinDir: s.binDir, Store: s.store.Endpoints})
		require.NoError(s.t, err)
		s.write(s.File(node), string(text))
	}
	s.Start(nodes...)
}

// migrate takes over a Patroni cluster in strict synchronous mode, as docs/migration.md describes.
func (s *site) migrate() {
	const patroni = "/usr/bin/patroni" // Another Python earlier in PATH may lack Patroni's modules.
	testbed.Need(s.t, patroni, "scripts/install-deps patroni")
	s.sync = true
	s.startStore()
	file := func(node string) string { return filepath.Join(s.Dir, node, "patroni.yml") }
	agents := map[string]*testbed.Child{}
	for _, node := range nodes {
		s.write(file(node), fmt.Sprintf(`scope: %s
name: %s
etcd3: {hosts: '%s'}
watchdog: {mode: 'off'}
restapi: {listen: '%s:8008', connect_address: '%[4]s:8008', authentication: {username: pghad, password: %[5]s}}
bootstrap:
  initdb: [data-checksums, {encoding: UTF8}]
  dcs: {loop_wait: 2, synchronous_mode: true, synchronous_mode_strict: true}
postgresql:
  listen: '%[4]s,127.0.0.1:5432'
  connect_address: '%[4]s:5432'
  bin_dir: %[6]s
  data_dir: %[7]s/data
  pgpass: %[7]s/pgpass
  use_unix_socket: true
  parameters: {unix_socket_directories: %[7]s}
  authentication: {superuser: {username: postgres}, replication: {username: replicator, password: %[5]s}}
  pg_hba: [local all all peer, %[8]s, host replication replicator samenet scram-sha-256]
`, cluster, node, strings.TrimPrefix(s.store.Endpoints[0], "http://"), s.host(node).Address(), password, s.binDir, filepath.Join(s.Dir, node), clientRule))
		cmd := s.Account.Command(patroni, file(node))
		cmd.Dir, cmd.Env = filepath.Join(s.Dir, node), testbed.AgentEnv()
		agent, err := s.host(node).StartChild(cmd, syscall.SIGKILL)
		require.NoError(s.t, err)
		agents[node] = agent
		s.awaitTrue(node, "SELECT pg_is_in_recovery() = "+strconv.FormatBool(node != first))
	}
	s.awaitTrue(first, "SELECT count(*) = 2 AND bool_or(sync_state = 'sync') FROM pg_stat_replication WHERE state = 'streaming'")
	for _, node := range nodes {
		text, err := exec.CommandContext(s.t.Context(), s.Binary, "migrate", "--trusted-network", "--from-patroni", file(node)).Output()
		require.NoError(s.t, err)
		s.write(s.File(node), string(text))
	}
	pause := s.Account.Command(patroni+"ctl", "-c", file(first), "pause", "--wait")
	pause.Dir, pause.Env = s.Dir, testbed.AgentEnv()
	output, err := pause.CombinedOutput()
	require.NoError(s.t, err, "%s", output)
	for _, node := range nodes {
		require.NoError(s.t, agents[node].Kill())
		<-agents[node].Done()
		s.Start(node)
		s.awaitTrue(node, "SELECT current_setting('pghad_hold.active', true) IS NOT NULL")
		s.awaitTrue(first, "SELECT current_setting('synchronous_standby_names') <> ''")
	}
}

func (s *site) awaitTrue(node, query string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	require.NoError(s.t, testbed.Until(ctx, 200*time.Millisecond, node+": "+query, func(ctx context.Context) error {
		conn, err := pgconn.Connect(ctx, "host="+s.host(node).Address()+" "+s.login)
		if err != nil {
			return err
		}
		defer conn.Close(ctx) //nolint:errcheck // read only
		result := conn.ExecParams(ctx, query, nil, nil, nil, nil).Read()
		if result.Err == nil && string(result.Rows[0][0]) != "t" {
			return fmt.Errorf("the result is %q", result.Rows[0][0])
		}
		return result.Err
	}))
}
