package testbed

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Site runs `pghad init`, `join` and other commands on hosts without systemd. Each host is a directory.
// Commands run as the test's user, and agents as PostgreSQL's. ClusterConfig.Init builds on it; use it
// directly for the default paths, or if the nodes change.
type Site struct {
	Dir, Binary string
	Account     Account
	// Net gives each host a network namespace. Otherwise Subnet has the first three octets of their loopback
	// addresses.
	Net    *Net
	Subnet string
	Agent  string   // replaces Binary for agents that start later
	Env    []string // for agents that start later

	tb     TB
	agents map[string]*process
}

// StartSite completes a Site for a test. At cleanup, it kills all hosts, and prints their logs if the test
// has failed.
func StartSite(tb TB, s Site) *Site {
	tb.Helper()
	NeedPostgres(tb)
	var err error
	s.tb, s.agents = tb, map[string]*process{}
	s.Account, err = ServerAccount()
	s.check(err)
	if s.Binary == "" {
		s.Binary, err = Build(tb.Context(), s.Dir, "pghad")
		s.check(err)
	}
	tb.Cleanup(func() {
		for _, host := range slices.Sorted(maps.Keys(s.agents)) {
			if tb.Failed() {
				tb.Logf("log of %s:\n%s", host, Tail(s.Log(host)))
			}
		}
		s.check(Machine{Dir: s.Dir}.Kill(context.WithoutCancel(tb.Context())))
	})
	return &s
}

func (s *Site) check(err error) {
	s.tb.Helper()
	if err != nil {
		s.tb.Fatal(err)
	}
}

// File returns the path of a host's configuration file.
func (s *Site) File(host string) string { return filepath.Join(s.Dir, host, "pghad.yaml") }

// Data returns a host's data directory.
func (s *Site) Data(host string) string { return filepath.Join(s.Dir, host, "data") }

// Log returns the path of an agent's log.
func (s *Site) Log(host string) string { return filepath.Join(s.Dir, host+".log") }

// Machine returns the processes of a host.
func (s *Site) Machine(host string) Machine { return Machine{Dir: filepath.Join(s.Dir, host)} }

// Output runs a pghad command on a host.
func (s *Site) Output(host string, args ...string) (stdout, stderr string, _ error) {
	cmd := exec.Command(s.Binary, slices.Concat(args[:1], []string{"-c", s.File(host)}, args[1:])...) //nolint:gosec // the binary under test
	var out, errs strings.Builder
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = s.Dir, AgentEnv(), &out, &errs
	network, err := s.Net.HostOf(host)
	if err == nil {
		err = network.Do(cmd.Run)
	}
	if err != nil {
		return "", "", fmt.Errorf("pghad %s on %s: %w: %s%s", args[0], host, err, &out, &errs)
	}
	return strings.TrimSpace(out.String()), errs.String(), nil
}

// Run is like Output, without standard error.
func (s *Site) Run(host string, args ...string) (string, error) {
	stdout, _, err := s.Output(host, args...)
	return stdout, err
}

// List decodes the output of `pghad list` on a host into view.
func (s *Site) List(host string, view any) error {
	stdout, err := s.Run(host, "list", "-o", "json")
	if err != nil {
		return err
	}
	return json.Unmarshal([]byte(stdout), view)
}

// Must is like Run, but fails the test on an error.
func (s *Site) Must(host string, args ...string) string {
	s.tb.Helper()
	stdout, err := s.Run(host, args...)
	s.check(err)
	return stdout
}

// Layout describes the cluster that Site.Init creates.
type Layout struct {
	Cluster          string
	Names, Witnesses []string // as in ClusterConfig
	Zones            map[string]string
	BinDir           func(node string) string // optional; called once the host's directory exists
}

// Init configures a node on each host without starting it.
func (s *Site) Init(l Layout) error {
	args := []string{"init", "--cluster", l.Cluster}
	for i, node := range l.Names {
		network, err := s.Net.HostOf(node)
		if err != nil {
			return err
		}
		flag, address := "--nodes", fmt.Sprint(s.Subnet, ".", i+1)
		if network != nil {
			address = network.Address()
		}
		if slices.Contains(l.Witnesses, node) {
			flag = "--witness"
		}
		if args = append(args, flag, node+"="+address); l.Zones[node] != "" {
			args = append(args, "--zones", node+"="+l.Zones[node])
		}
	}
	for i, node := range l.Names {
		if err := s.Account.MakeDir(filepath.Join(s.Dir, node)); err != nil {
			return err
		}
		if i > 0 {
			args = []string{"join", node + ".bundle"}
		}
		if l.BinDir != nil && !slices.Contains(l.Witnesses, node) {
			args = append(args, "--bin-dir", l.BinDir(node))
		}
		if err := s.install(node, node, args...); err != nil {
			return err
		}
	}
	return nil
}

func (s *Site) install(host, node string, args ...string) error {
	_, err := s.Run(host, append(args, "--data-dir", s.Data(host))...)
	return errors.Join(err, os.RemoveAll(filepath.Join(s.Dir, node+".bundle")))
}

// Join installs a node's bundle on a new or existing host, and deletes the bundle.
func (s *Site) Join(host, node string) {
	s.tb.Helper()
	if err := s.Account.MakeDir(filepath.Join(s.Dir, host)); !errors.Is(err, os.ErrExist) {
		s.check(err)
	}
	s.check(s.install(host, node, "join", node+".bundle"))
}

// Archiving holds shell commands. Backup and Clone get the data directory as $0, and Clone, which is
// optional, gets the connection string as $1.
type Archiving struct{ Archive, Restore, Backup, Clone string }

// AddArchiving adds the commands to a host's configuration.
func (s *Site) AddArchiving(host string, a Archiving) {
	s.tb.Helper()
	text, err := os.ReadFile(s.File(host))
	s.check(err)
	added := fmt.Sprintf("\nbackup: {command: [/bin/sh, -ec, %q, '{dir}'], restore_command: %q}\npostgres:\n  archive: {command: %q}\n", a.Backup, a.Restore, a.Archive)
	if a.Clone != "" {
		added += fmt.Sprintf("  clone_command: [/bin/sh, -ec, %q, '{dir}', '{conninfo}']\n", a.Clone)
	}
	s.check(os.WriteFile(s.File(host), []byte(strings.Replace(string(text), "\npostgres:\n", added, 1)), 0o600))
}

// Start starts agents.
func (s *Site) Start(hosts ...string) {
	s.tb.Helper()
	for _, host := range hosts {
		network, errHost := s.Net.HostOf(host)
		log, err := os.OpenFile(s.Log(host), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		s.check(errors.Join(errHost, err))
		cmd := s.Account.Command(cmp.Or(s.Agent, s.Binary), "run", "-c", s.File(host))
		cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = filepath.Join(s.Dir, host), append(AgentEnv(), s.Env...), log, log
		s.agents[host], err = launchOn(network, cmd, syscall.SIGKILL)
		s.check(errors.Join(err, log.Close()))
	}
}

// Signal sends a signal to agents, waits until all have exited, and returns their errors.
func (s *Site) Signal(sig syscall.Signal, hosts ...string) (exits error) {
	s.tb.Helper()
	for _, host := range hosts {
		s.check(s.agents[host].signal(sig))
	}
	ctx, cancel := context.WithTimeout(s.tb.Context(), serverTimeout)
	defer cancel()
	for _, host := range hosts {
		select {
		case <-s.agents[host].done:
			exits = errors.Join(exits, s.agents[host].err)
		case <-ctx.Done():
			s.tb.Fatalf("the agent of %s did not exit", host)
		}
	}
	return exits
}

// Stop stops agents as systemd would. It ignores their status, because the last ones have no store to leave.
func (s *Site) Stop(hosts ...string) { _ = s.Signal(syscall.SIGTERM, hosts...) }

// Kill powers hosts off. All agents die first, so that none of them takes part in an election.
func (s *Site) Kill(hosts ...string) {
	s.tb.Helper()
	_ = s.Signal(syscall.SIGKILL, hosts...) // They report the signal.
	for _, host := range hosts {
		s.check(s.Machine(host).Kill(s.tb.Context()))
	}
}
