package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
)

// byHand is the name of the manual cluster in the -systems flag.
const byHand = "by-hand"

// manual is a cluster of plain PostgreSQL servers. The benchmark performs an operator's steps on it
// without any delay, which shows how much of a figure is due to PostgreSQL itself. Each node's
// postmaster takes the place of its agent.
type manual struct {
	*agents

	size    mebibytes
	primary string
}

func newManual(at place) (*manual, error) {
	nodes, err := newAgents(at.dir, at.network)
	if err != nil {
		return nil, err
	}
	m := &manual{agents: nodes, size: at.size, primary: names[0]}
	// The node's own settings are arguments, because pg_rewind copies the configuration files.
	nodes.command = func(name string) *exec.Cmd {
		return m.program("postgres", "-D", m.data(name), "-h", m.hosts[name].Address(), "-p", strconv.Itoa(m.ports[name]), "-k", m.socket(name))
	}
	return m, nil
}

func (m *manual) data(name string) string { return m.machines[name].Data }

// program returns a command that runs one of PostgreSQL's binaries.
func (m *manual) program(name string, args ...string) *exec.Cmd {
	cmd := m.account.Command(filepath.Join(m.binDir, name), args...)
	cmd.Env = append(cmd.Env, "PGPASSWORD="+m.password)
	return cmd
}

// conninfo returns the connection string for the primary.
func (m *manual) conninfo() string {
	return fmt.Sprintf("host=%s port=%d user=postgres dbname=postgres", m.hosts[m.primary].Address(), m.ports[m.primary])
}

// writeFile replaces a file in a node's data directory.
func (m *manual) writeFile(name, file, text string) error {
	path := filepath.Join(m.data(name), file)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return err
	}
	return m.account.Own(path)
}

// standbys returns the nodes other than the primary.
func (m *manual) standbys() []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == m.primary })
}

func (m *manual) start(ctx context.Context) error {
	for _, name := range names {
		if err := m.makeDirs(name, "socket"); err != nil {
			return err
		}
	}
	if err := m.startPrimary(ctx); err != nil {
		return err
	}
	for _, name := range m.standbys() {
		if err := m.run(ctx, name, m.program("pg_basebackup", "-D", m.data(name), "-d", m.conninfo(), "--checkpoint=fast", "--no-sync")); err != nil {
			return err
		}
		if err := m.follow(name); err != nil {
			return err
		}
		if err := m.startNode(ctx, name); err != nil {
			return err
		}
	}
	return m.createClientRole(ctx)
}

// startPrimary creates and starts the first server.
func (m *manual) startPrimary(ctx context.Context) error {
	name := m.primary
	err := m.run(ctx, name, m.program("initdb", "-D", m.data(name), "--username=postgres", "--encoding=UTF8", "--locale=C", "--data-checksums", "--no-sync"))
	if err != nil {
		return err
	}
	settings := m.size.parameters()
	maps.Copy(settings, tunedParameters())
	settings["synchronous_standby_names"], settings["password_encryption"] = "ANY 1 (*)", "scram-sha-256"
	settings["log_checkpoints"] = "on"
	var conf strings.Builder
	for key, value := range settings {
		fmt.Fprintf(&conf, "%s = '%s'\n", key, value)
	}
	hba := fmt.Sprintf("local all postgres trust\nhost all all %[1]s scram-sha-256\nhost replication all %[1]s scram-sha-256\n", m.hosts[name].Subnet())
	if err := errors.Join(m.writeFile(name, "postgresql.conf", conf.String()), m.writeFile(name, "pg_hba.conf", hba)); err != nil {
		return err
	}
	if err := m.startNode(ctx, name); err != nil {
		return err
	}
	return testbed.Until(ctx, 100*time.Millisecond, "the first node to accept connections", func(ctx context.Context) error {
		_, err := m.query(ctx, name, "SET synchronous_commit = local; ALTER ROLE postgres PASSWORD '"+m.password+"'")
		return err
	})
}

// follow configures a node as a standby of the primary.
func (m *manual) follow(name string) error {
	return errors.Join(m.writeFile(name, "postgresql.auto.conf", "primary_conninfo = '"+m.conninfo()+"'\n"), m.writeFile(name, "standby.signal", ""))
}

func (m *manual) checkpoint(ctx context.Context) error {
	_, err := m.query(ctx, m.primary, "CHECKPOINT")
	return err
}

// switchover runs a checkpoint and a fast shutdown, fails over, and restarts the former primary as
// a standby.
func (m *manual) switchover(ctx context.Context, leader string) error {
	if err := m.checkpoint(ctx); err != nil {
		return err
	}
	// pg_ctl would check for the exit only every 100 ms.
	if err := m.run(ctx, leader, m.program("pg_ctl", "stop", "-D", m.data(leader), "--mode=fast", "--no-wait")); err != nil {
		return err
	}
	select {
	case <-m.children[leader].Done():
	case <-ctx.Done():
		return fmt.Errorf("%s did not shut down: %w", leader, context.Cause(ctx))
	}
	if err := m.failOver(ctx); err != nil {
		return err
	}
	if err := m.follow(leader); err != nil {
		return err
	}
	return m.startNode(ctx, leader)
}

// failOver promotes the standby that has received the most WAL, and points the other one at it. The
// primary must be down.
func (m *manual) failOver(ctx context.Context) error {
	standbys := m.standbys()
	target, other := standbys[0], standbys[1]
	received, err := m.query(ctx, target, "SELECT pg_last_wal_receive_lsn()")
	if err != nil {
		return err
	}
	ahead, err := m.query(ctx, other, "SELECT pg_last_wal_receive_lsn() > '"+received[0]+"'")
	if err != nil {
		return err
	}
	if ahead[0] == "t" {
		target, other = other, target
	}
	// pg_promote would check for the end of recovery only every 100 ms.
	if _, err := m.query(ctx, target, "SELECT pg_promote(wait => false)"); err != nil {
		return err
	}
	err = testbed.Until(ctx, 10*time.Millisecond, "the promotion of "+target, func(ctx context.Context) error {
		recovering, err := m.query(ctx, target, "SELECT pg_is_in_recovery()")
		if err == nil && recovering[0] == "t" {
			err = errors.New("the server is still in recovery")
		}
		return err
	})
	if err != nil {
		return err
	}
	m.primary = target
	if err := m.follow(other); err != nil {
		return err
	}
	_, err = m.query(ctx, other, "SELECT pg_reload_conf()")
	return err
}

// rewind turns a crashed former primary into a standby, which the caller must start. It returns the
// durations of crash recovery and of pg_rewind.
func (m *manual) rewind(ctx context.Context, name string) (recovery, rewind time.Duration, err error) {
	began := time.Now()
	// The checkpoint at the end of recovery must not remove the WAL that pg_rewind reads.
	keep := fmt.Sprintf("wal_keep_size=%dMB", max(m.size, 1024))
	if err := m.run(ctx, name, m.program("postgres", "--single", "-D", m.data(name), "-c", keep, "template1")); err != nil {
		return 0, 0, err
	}
	recovery = time.Since(began)
	if err := m.run(ctx, name, m.program("pg_rewind", "-D", m.data(name), "--source-server="+m.conninfo(), "--no-ensure-shutdown")); err != nil {
		return 0, 0, err
	}
	rewind = time.Since(began) - recovery
	// pg_rewind also succeeds if it finds nothing to do, but then it writes no backup label.
	if _, err := os.Stat(filepath.Join(m.data(name), "backup_label")); err != nil {
		return 0, 0, fmt.Errorf("pg_rewind did not rewind %s: %w", name, err)
	}
	return recovery, rewind, m.follow(name)
}

func (m *manual) ready(context.Context) (string, error) { return m.primary, nil }

func (m *manual) freezeStore() (thaw func() error, err error) {
	return nil, errors.New("plain PostgreSQL has no store")
}

func (m *manual) components() components { return components{nodes: m.machines} }

func (m *manual) stop() error { return m.killAll() }
