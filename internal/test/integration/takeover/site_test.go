package takeover_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

const (
	// waitTimeout limits the wait for events that normally occur within seconds.
	waitTimeout = 2 * time.Minute
	// patroniProgram is Debian's Patroni. The path is absolute because another Python earlier in
	// PATH may lack Patroni's modules.
	patroniProgram = "/usr/bin/patroni"
	clientRole     = "client"
	password       = "secret"
)

// site is a Patroni cluster in which some nodes may have been migrated to pghad.
type site struct {
	t       *testing.T
	dir     string
	binary  string // path of pghad
	bin     string // PostgreSQL binary directory
	account testbed.Account
	etcd    string
	nodes   []*machine
}

// machine holds the directory, ports and agent process of one node.
type machine struct {
	name      string
	dir       string
	port, api int
	agent     *exec.Cmd // Patroni or pghad
	done      <-chan struct{}
}

func (m *machine) path(name string) string { return filepath.Join(m.dir, name) }

// newSite starts a three-node Patroni cluster in which node a is the primary. The adjust functions
// can change the sections postgresql and restapi of each node's configuration.
func newSite(t *testing.T, adjust ...func(server, api map[string]any)) *site {
	t.Helper()
	if _, err := os.Stat(patroniProgram); err != nil {
		testbed.Need(t, "patroni", "apt-get install patroni python3-etcd")
	}
	bin := testbed.NeedPostgres(t)
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	s := &site{t: t, dir: testbed.Dir(t), bin: bin, account: account}
	s.binary, err = testbed.Build(t.Context(), s.dir, "pghad", "pghad-guard")
	require.NoError(t, err)
	s.etcd = testbed.StartEtcd(t).Endpoints()[0]
	ports, err := testbed.FreePorts(6)
	require.NoError(t, err)
	t.Cleanup(s.cleanup)
	for i, name := range []string{"a", "b", "c"} {
		m := &machine{name: name, dir: filepath.Join(s.dir, name), port: ports[2*i], api: ports[2*i+1]}
		s.nodes = append(s.nodes, m)
		require.NoError(t, account.MakeDir(m.dir))
		require.NoError(t, account.MakeDir(m.path("run")))
		require.NoError(t, account.MakeDir(m.path("etc")))
		s.write(m, "bin", 0o600, "bin="+bin+"\n")
		s.write(m, "create", 0o755, createScript)
		s.write(m, "clone", 0o755, cloneScript)
		text, err := yaml.Marshal(s.patroni(m, adjust))
		require.NoError(t, err)
		s.write(m, "patroni.yml", 0o600, string(text))
		s.startPatroni(m)
		if i == 0 {
			s.await("the first node to accept writes", func() error {
				_, err := s.query(m, testbed.ClientRoleSQL(clientRole, password))
				return err
			})
		}
	}
	s.awaitPatroni("a")
	return s
}

// These scripts imitate the pg_createcluster scripts of Debian's Patroni package, without using
// /etc/postgresql.
const (
	createScript = `#!/bin/sh
set -e
here=$(dirname "$0") && for option; do case $option in --datadir=*) data=${option#*=} ;; esac; done
. "$here/bin" && "$bin/initdb" -D "$data" -E UTF8 --locale=C -U postgres --data-checksums
mv "$data/postgresql.conf" "$data/pg_hba.conf" "$data/pg_ident.conf" "$here/etc"
echo "data_directory = '$data'" >> "$here/etc/postgresql.conf"
`
	cloneScript = `#!/bin/sh
set -e
here=$(dirname "$0") && for option; do case $option in --datadir=*) data=${option#*=} ;; --connstring=*) from=${option#*=} ;; esac; done
. "$here/bin" && "$bin/pg_basebackup" -D "$data" -X stream -d "$from"
echo "data_directory = '$data'" > "$here/etc/postgresql.conf" && touch "$here/etc/pg_hba.conf" "$here/etc/pg_ident.conf"
`
)

// patroni returns the Patroni configuration of a node.
func (s *site) patroni(m *machine, adjust []func(server, api map[string]any)) map[string]any {
	login := func(user string) map[string]string { return map[string]string{"username": user, "password": password} }
	server := map[string]any{
		"listen": address(m.port), "connect_address": address(m.port), "data_dir": m.path("data"), "bin_dir": s.bin, "pgpass": m.path("pgpass"),
		"authentication": map[string]any{"superuser": login("postgres"), "replication": login("replicator"), "rewind": login("rewinder")},
		"parameters":     map[string]string{"unix_socket_directories": m.path("run")},
		"config_dir":     m.path("etc"), "create_replica_methods": []string{"apart"}, "apart": map[string]any{"command": m.path("clone")},
		"pg_hba": []string{
			"local all postgres trust", "host all all 127.0.0.1/32 scram-sha-256", "host replication all 127.0.0.1/32 scram-sha-256",
		},
	}
	bootstrap := map[string]any{
		"dcs": map[string]any{
			"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "synchronous_mode": true,
			"postgresql": map[string]any{"use_pg_rewind": true, "use_slots": true, "parameters": map[string]any{"max_connections": 50, "shared_buffers": "16MB"}},
		},
		"method": "apart", "apart": map[string]any{"command": m.path("create")},
	}
	api := map[string]any{"listen": address(m.api), "connect_address": address(m.api)}
	for _, change := range adjust {
		change(server, api)
	}
	return map[string]any{
		"scope": "orders", "name": m.name, "bootstrap": bootstrap, "postgresql": server,
		"restapi": api,
		"etcd3":   map[string]any{"hosts": strings.TrimPrefix(s.etcd, "http://")},
	}
}

func address(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

func (s *site) write(m *machine, name string, mode os.FileMode, text string) {
	s.t.Helper()
	require.NoError(s.t, os.WriteFile(m.path(name), []byte(text), mode))
	require.NoError(s.t, s.account.Own(m.path(name)))
}

func (s *site) node(name string) *machine {
	for _, m := range s.nodes {
		if m.name == name {
			return m
		}
	}
	s.t.Fatalf("unknown node %s", name)
	return nil
}

// start starts an agent, like systemctl start.
func (s *site) start(m *machine, program string, args ...string) {
	s.t.Helper()
	log, err := os.OpenFile(m.path("agent.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	require.NoError(s.t, err)
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd := s.account.Command(program, args...)
	cmd.Stdout, cmd.Stderr, cmd.Dir = log, log, m.dir
	child, err := testbed.StartChild(cmd, syscall.SIGKILL)
	require.NoError(s.t, err)
	m.agent, m.done = cmd, child.Done()
}

func (s *site) startPatroni(m *machine) { s.start(m, patroniProgram, m.path("patroni.yml")) }
func (s *site) startPghad(m *machine)   { s.start(m, s.binary, "run", "-c", m.path("pghad.yaml")) }

// stop stops a node's agent, like systemctl stop with KillMode=process.
func (s *site) stop(m *machine) {
	s.t.Helper()
	require.NoError(s.t, m.agent.Process.Signal(syscall.SIGTERM))
	select {
	case <-m.done:
	case <-time.After(waitTimeout):
		s.t.Fatalf("the agent of %s did not exit", m.name)
	}
}

// cleanup kills all remaining processes.
func (s *site) cleanup() {
	if s.t.Failed() {
		for _, m := range s.nodes {
			s.t.Logf("end of the log of %s:\n%s", m.name, testbed.Tail(m.path("agent.log")))
		}
	}
	for _, m := range s.nodes {
		if m.agent != nil {
			_ = m.agent.Process.Kill() // may have exited already
			<-m.done
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // A server without its agent never exits by itself.
	if err := testbed.Sweep(ctx, s.dir); err != nil {
		s.t.Error(err)
	}
}

// run runs an operator command and returns its standard output.
func (s *site) run(program string, args ...string) (string, error) {
	var out, errs bytes.Buffer
	cmd := s.account.Command(program, args...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	child, err := testbed.StartChild(cmd, syscall.SIGKILL)
	if err != nil {
		return "", err
	}
	select {
	case <-child.Done():
		err = child.Err()
	case <-time.After(waitTimeout):
		err = errors.Join(errors.New("timed out"), child.Kill())
	}
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s", filepath.Base(program), strings.Join(args, " "), err, errs.Bytes())
	}
	return out.String(), err
}

func (s *site) pghad(m *machine, args ...string) (string, error) {
	return s.run(s.binary, append(args, "-c", m.path("pghad.yaml"))...)
}

func (s *site) patronictl(args ...string) string {
	s.t.Helper()
	out, err := s.run("/usr/bin/patronictl", append([]string{"-c", s.nodes[0].path("patroni.yml")}, args...)...)
	require.NoError(s.t, err)
	return out
}

// query runs a statement as the superuser and returns the first column of the result.
func (s *site) query(m *machine, sql string) ([]string, error) {
	conn, err := pgconn.Connect(s.t.Context(), fmt.Sprintf("host=127.0.0.1 port=%d user=postgres password=%s dbname=postgres sslmode=disable connect_timeout=2", m.port, password))
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(s.t.Context()) }() // cleanup
	results, err := conn.Exec(s.t.Context(), sql).ReadAll()
	var column []string
	for _, result := range results {
		for _, row := range result.Rows {
			column = append(column, string(row[0]))
		}
	}
	return column, err
}

// queryValue runs a query for a single value. It returns "" if there are no rows.
func (s *site) queryValue(m *machine, sql string) string {
	s.t.Helper()
	rows, err := s.query(m, sql)
	require.NoError(s.t, err)
	return strings.Join(rows, ",")
}

func (s *site) await(what string, try func() error) {
	s.t.Helper()
	testbed.Await(s.t, waitTimeout, 200*time.Millisecond, what, func(context.Context) error { return try() })
}

// awaitPatroni waits until Patroni manages all nodes, with the given leader and a synchronous
// standby.
func (s *site) awaitPatroni(leader string) {
	s.t.Helper()
	s.await("the Patroni cluster to be healthy", func() error {
		var members []struct {
			Member string `json:"Member"`
			Role   string `json:"Role"`
			State  string `json:"State"`
		}
		out := s.patronictl("list", "-f", "json")
		if err := json.Unmarshal([]byte(out), &members); err != nil {
			return err
		}
		leads, follows := false, false
		for _, m := range members {
			if m.State != "running" && m.State != "streaming" {
				return errors.New(out)
			}
			leads = leads || m.Role == "Leader" && m.Member == leader
			follows = follows || m.Role == "Sync Standby"
		}
		if len(members) != len(s.nodes) || !leads || !follows {
			return errors.New(out)
		}
		return nil
	})
}

// postmaster returns the PID of a node's postmaster.
func (s *site) postmaster(m *machine) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(m.path("data"), "postmaster.pid"))
	require.NoError(s.t, err)
	pid, _, _ := strings.Cut(string(text), "\n")
	return pid
}

// target returns the connection details for clients.
func (s *site) target() workload.Target {
	target := workload.Target{User: clientRole, Password: password, Database: "postgres"}
	for _, m := range s.nodes {
		target.Nodes = append(target.Nodes, workload.Node{Name: m.name, Host: "127.0.0.1", Port: m.port})
	}
	return target
}
