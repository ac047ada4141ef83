package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// agents manages the nodes of a competing product. Each node has one agent process and one
// directory, which stands in for its host and is owned by the PostgreSQL user.
type agents struct {
	machines

	dir      string
	hosts    map[string]*testbed.Host
	binDir   string
	account  testbed.Account
	password string // for clients and for the servers' internal roles
	ports    map[string]int
	children map[string]*testbed.Child
	command  func(name string) *exec.Cmd // returns the command that starts a node's agent
}

// newAgents prepares the nodes. It also allocates a network host for each of the extra names, such
// as a monitor.
func newAgents(dir string, network *testbed.Net, extra ...string) (*agents, error) {
	places, err := hosts(network, append(extra, names...)...)
	if err != nil {
		return nil, err
	}
	account, err := testbed.ServerAccount()
	if err != nil {
		return nil, err
	}
	binDir, err := testbed.PostgresBinDir()
	if err != nil {
		return nil, err
	}
	ports, err := testbed.FreePorts(len(names))
	if err != nil {
		return nil, err
	}
	a := &agents{
		machines: newMachines(dir, names), dir: dir, hosts: places, binDir: binDir, account: account, password: rand.Text(),
		ports: make(map[string]int), children: make(map[string]*testbed.Child),
	}
	for i, name := range names {
		a.ports[name] = ports[i]
	}
	return a, nil
}

// makeDirs creates the directory of a node and the given subdirectories.
func (a *agents) makeDirs(name string, folders ...string) error {
	for _, path := range append([]string{""}, folders...) {
		if err := a.account.MakeDir(filepath.Join(a.dir, name, path)); err != nil && !errors.Is(err, fs.ErrExist) { // It may be a disk.
			return fmt.Errorf("prepare node %s: %w", name, err)
		}
	}
	return nil
}

// at returns the address of a port on a node, as host:port.
func (a *agents) at(name string, port int) string {
	return net.JoinHostPort(a.hosts[name].Address(), strconv.Itoa(port))
}

// socket returns the directory of a node's Unix socket.
func (a *agents) socket(name string) string { return filepath.Join(a.dir, name, "socket") }

func (a *agents) target() workload.Target {
	target := workload.Target{User: clientRole, Password: a.password, Database: "postgres"}
	for _, name := range names {
		target.Nodes = append(target.Nodes, workload.Node{Name: name, Host: a.hosts[name].Address(), Port: a.ports[name]})
	}
	return target
}

func (a *agents) query(ctx context.Context, name, sql string) ([]string, error) {
	column, err := testbed.QuerySocket(ctx, a.socket(name), a.ports[name], sql)
	if err != nil {
		return nil, fmt.Errorf("could not query %s: %w", name, err)
	}
	return column, nil
}

// createClientRole waits until the first node accepts writes and creates the client role there.
func (a *agents) createClientRole(ctx context.Context) error {
	return testbed.Until(ctx, 200*time.Millisecond, "the first node to accept writes", func(ctx context.Context) error {
		_, err := testbed.QuerySocket(ctx, a.socket(names[0]), a.ports[names[0]], testbed.ClientRoleSQL(clientRole, a.password))
		return err
	})
}

// startNode implements system.
func (a *agents) startNode(ctx context.Context, name string) error {
	if child := a.children[name]; child != nil {
		select {
		case <-child.Done():
		case <-ctx.Done():
			return fmt.Errorf("previous agent of %s did not exit: %w", name, context.Cause(ctx))
		}
	}
	child, err := a.launch(name, a.command(name))
	if err == nil {
		a.children[name] = child
	}
	return err
}

func (a *agents) revive(ctx context.Context) error {
	for _, name := range names {
		select {
		case <-a.children[name].Done():
			if err := a.startNode(ctx, name); err != nil {
				return err
			}
		default:
		}
	}
	return nil
}

// launch starts a background process and appends its output to the node's log.
func (a *agents) launch(name string, cmd *exec.Cmd) (*testbed.Child, error) {
	log, err := os.OpenFile(a.log(name), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, fmt.Errorf("start the agent of %s: %w", name, err)
	}
	defer func() { _ = log.Close() }() // the child has its own descriptor
	cmd.Stdout, cmd.Stderr = log, log
	return a.hosts[name].StartChild(cmd, syscall.SIGKILL)
}

func (a *agents) log(name string) string { return filepath.Join(a.dir, name+".log") }

// run runs a command to completion and appends its output to the node's log.
func (a *agents) run(ctx context.Context, name string, cmd *exec.Cmd) error {
	child, err := a.launch(name, cmd)
	if err != nil {
		return err
	}
	select {
	case <-child.Done():
		err = child.Err()
	case <-ctx.Done():
		err = errors.Join(context.Cause(ctx), child.Kill())
	}
	if err != nil {
		return fmt.Errorf("%s: %w; end of the log:\n%s", filepath.Base(cmd.Path), err, testbed.Tail(a.log(name)))
	}
	return nil
}

func joined(errs ...error) error { return errors.Join(slices.Clip(errs)...) }
