package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

const autoctlProgram = "/usr/bin/pg_autoctl"

// monitorName is the name of the monitor's host and directory.
const monitorName = "monitor"

// autoFailover is a pg_auto_failover cluster, which uses synchronous replication by default. Its
// store is the monitor, a separate PostgreSQL server.
type autoFailover struct {
	*agents

	// monitor and node hold the settings of the monitor and of each agent. Empty maps select the
	// defaults.
	monitor map[string]string
	node    map[string]string
	tuned   bool // also apply tunedParameters

	port int // port of the monitor
}

func newAutoFailover(at place) (*autoFailover, error) {
	nodes, err := newAgents(at.dir, at.network, monitorName)
	if err != nil {
		return nil, err
	}
	ports, err := testbed.FreePorts(1)
	if err != nil {
		return nil, err
	}
	f := &autoFailover{agents: nodes, port: ports[0]}
	nodes.command = func(name string) *exec.Cmd { return f.autoctl(name, "run") }
	return f, nil
}

// tune selects the shortest timeouts with which the cluster was stable in this benchmark.
func (f *autoFailover) tune() {
	f.tuned = true
	f.monitor = map[string]string{ // milliseconds
		"pgautofailover.health_check_period": "1000", "pgautofailover.health_check_timeout": "1000", "pgautofailover.health_check_max_retries": "1",
		"pgautofailover.health_check_retry_delay": "500", "pgautofailover.node_considered_unhealthy_timeout": "3000",
		"pgautofailover.primary_demote_timeout": "4000",
	}
	f.node = map[string]string{"timeout.network_partition_timeout": "3"} // seconds
}

// autoctl returns a pg_autoctl command for a node or the monitor. The command keeps all of its
// files in that node's directory.
func (f *autoFailover) autoctl(name string, args ...string) *exec.Cmd {
	dir := filepath.Join(f.dir, name)
	cmd := f.account.Command(autoctlProgram, append(args, "--pgdata", filepath.Join(dir, "data"))...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Env,
		"HOME="+dir, "XDG_CONFIG_HOME="+dir+"/config", "XDG_DATA_HOME="+dir+"/share", "XDG_RUNTIME_DIR="+dir+"/run",
		"PG_REGRESS_SOCK_DIR="+f.socket(name), "PGHOST="+f.socket(name),
	)
	return cmd
}

func (f *autoFailover) start(ctx context.Context) error {
	if err := f.startMonitor(ctx); err != nil {
		return err
	}
	for i, name := range names {
		if err := f.create(ctx, name); err != nil {
			return err
		}
		if i == 0 { // the other nodes clone this configuration
			if err := f.configure(name); err != nil {
				return err
			}
		}
		if err := f.startNode(ctx, name); err != nil {
			return err
		}
		if i == 0 {
			if err := f.createClientRole(ctx); err != nil {
				return fmt.Errorf("%w; end of the log:\n%s", err, testbed.Tail(f.log(name)))
			}
		}
	}
	return nil
}

func (f *autoFailover) startMonitor(ctx context.Context) error {
	if err := f.makeDirs(monitorName, "socket", "run"); err != nil {
		return err
	}
	err := f.run(ctx, monitorName, f.autoctl(monitorName, "create", "monitor", "--pgport", strconv.Itoa(f.port),
		"--hostname", f.hosts[monitorName].Address(), "--auth", "trust", "--no-ssl", "--pgctl", filepath.Join(f.binDir, "pg_ctl")))
	if err != nil {
		return err
	}
	// By default the monitor listens on all addresses.
	if err := f.run(ctx, monitorName, f.autoctl(monitorName, "config", "set", "postgresql.listen_addresses", f.hosts[monitorName].Address())); err != nil {
		return err
	}
	if err := f.appendSettings(monitorName, f.monitor); err != nil {
		return err
	}
	if _, err := f.launch(monitorName, f.autoctl(monitorName, "run")); err != nil {
		return err
	}
	// An agent exits if the monitor is not available yet.
	return testbed.Until(ctx, 100*time.Millisecond, "the monitor", func(ctx context.Context) error {
		_, err := f.ask(ctx, "SELECT 1")
		return err
	})
}

func (f *autoFailover) create(ctx context.Context, name string) error {
	if err := f.makeDirs(name, "socket", "run"); err != nil {
		return err
	}
	monitor, host := "postgres://autoctl_node@"+f.at(monitorName, f.port)+"/pg_auto_failover?sslmode=disable", f.hosts[name].Address()
	err := f.run(ctx, name, f.autoctl(name, "create", "postgres", "--pgport", strconv.Itoa(f.ports[name]), "--hostname", host,
		"--listen", host, "--pghost", f.socket(name), "--name", name, "--auth", "trust", "--no-ssl",
		"--pgctl", filepath.Join(f.binDir, "pg_ctl"), "--monitor", monitor))
	if err != nil {
		return err
	}
	for key, value := range f.node {
		if err := f.run(ctx, name, f.autoctl(name, "config", "set", key, value)); err != nil {
			return err
		}
	}
	return nil
}

// configure edits the first node's configuration files, as a user would.
func (f *autoFailover) configure(name string) error {
	settings := parameters()
	if f.tuned {
		maps.Copy(settings, tunedParameters())
	}
	if err := f.appendSettings(name, settings); err != nil {
		return err
	}
	// Use SCRAM authentication, as the other systems do, because it adds to the connection time.
	file := filepath.Join(f.machines[name].Data, "pg_hba.conf")
	rules, err := os.ReadFile(file) //nolint:gosec // the file belongs to the benchmark
	if err == nil {
		err = os.WriteFile(file, append([]byte("host all "+clientRole+" "+f.hosts[name].Subnet()+" scram-sha-256\n"), rules...), 0o600)
	}
	return err
}

// appendSettings appends settings to postgresql.conf, where they override earlier lines.
func (f *autoFailover) appendSettings(name string, settings map[string]string) error {
	var text strings.Builder
	for key, value := range settings {
		fmt.Fprintf(&text, "%s = '%s'\n", key, value)
	}
	file, err := os.OpenFile(filepath.Join(f.dir, name, "data", "postgresql.conf"), os.O_APPEND|os.O_WRONLY, 0) //nolint:gosec // the file belongs to the benchmark
	if err != nil {
		return fmt.Errorf("configure %s: %w", name, err)
	}
	_, err = file.WriteString(text.String())
	return errors.Join(err, file.Close())
}

// ready implements system. The cluster is ready when every node has reached its goal state.
func (f *autoFailover) ready(ctx context.Context) (string, error) {
	states, err := f.ask(ctx, `SELECT nodename || ' ' || reportedstate || ' ' || goalstate FROM pgautofailover.node`)
	if err != nil {
		return "", err
	}
	leader, others := "", 0
	for _, state := range states {
		fields := strings.Fields(state)
		switch {
		case len(fields) != 3 || fields[1] != fields[2]:
		case fields[1] == "primary":
			leader = fields[0]
		case fields[1] == "secondary":
			others++
		}
	}
	if leader == "" || others != len(names)-1 {
		return "", fmt.Errorf("node states on the monitor: %q", states)
	}
	return leader, nil
}

// ask runs a query on the monitor.
func (f *autoFailover) ask(ctx context.Context, sql string) ([]string, error) {
	return testbed.QuerySocketDatabase(ctx, f.socket(monitorName), f.port, "pg_auto_failover", sql)
}

func (f *autoFailover) switchover(ctx context.Context, _ string) error {
	return f.run(ctx, monitorName, f.autoctl(monitorName, "perform", "switchover"))
}

func (f *autoFailover) components() components {
	return components{nodes: f.machines, store: &testbed.Machine{Dir: filepath.Join(f.dir, monitorName)}, storeHosts: []string{monitorName}}
}

func (f *autoFailover) freezeStore() (thaw func() error, err error) {
	store := f.components().store
	return store.Thaw, store.Freeze()
}

func (f *autoFailover) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), cleanUpTime)
	defer cancel()
	return errors.Join(f.killAll(), f.components().store.Kill(ctx))
}
