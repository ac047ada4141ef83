// Package takeover_test migrates clusters from Debian's Patroni to pghad and back while clients
// write.
package takeover_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// TestMain runs the tests in a private network namespace and reaps servers whose agents have
// exited.
func TestMain(m *testing.M) {
	os.Exit(testbed.RunIsolated(m))
}

// TestTakeOver migrates a cluster node by node, reverts the migration before the last node, and
// then completes it. Only the restart of the primary interrupts clients, no acknowledged row is
// lost, and no node is re-cloned.
func TestTakeOver(t *testing.T) {
	t.Parallel()
	prove.Only(t, "patroni")
	s := newSite(t)
	a, b, c := s.node("a"), s.node("b"), s.node("c")
	clients := startClients(s)
	data := map[string]uint64{}
	for _, m := range s.nodes {
		data[m.name] = inode(t, m)
		text, err := s.run(s.binary, "migrate", "--from-patroni", m.path("patroni.yml"))
		require.NoError(t, err)
		s.write(m, "pghad.yaml", 0o600, text)
	}

	t.Log("pghad check reports each missing step")
	s.refused(a, "Patroni is not paused")
	s.patronictl("pause", "--wait")
	s.refused(b, "the primary is on a; migrate that node first")
	s.refused(a, "Patroni is still running on this node")

	t.Log("migrate the primary and one replica")
	s.takeOver(a, a)
	clients.awaitWrites()
	s.takeOver(b, a)

	t.Log("revert both without a restart")
	servers := []string{s.postmaster(a), s.postmaster(b), s.postmaster(c)}
	_, err := s.pghad(a, "migrate", "--undo")
	require.ErrorContains(t, err, "maintenance mode is off")
	_, err = s.pghad(a, "maintenance", "enable", "--wait")
	require.NoError(t, err)
	_, err = s.pghad(a, "migrate", "--undo")
	require.ErrorContains(t, err, "make sure that pghad is stopped on this node")
	for _, m := range []*machine{a, b} {
		s.stop(m)
		output, err := s.pghad(m, "migrate", "--undo")
		require.NoError(t, err)
		require.Contains(t, output, "PostgreSQL is still running")
		s.startPatroni(m)
	}
	s.awaitPatroni("a")
	s.patronictl("resume", "--wait")
	s.awaitPatroni("a")
	clients.awaitWrites()
	for i, m := range s.nodes {
		require.Equal(t, servers[i], s.postmaster(m), "the server of %s was restarted", m.name)
	}

	t.Log("Patroni manages the cluster again")
	s.patronictl("restart", "orders", "--role", "replica", "--force")
	s.awaitPatroni("a")
	s.patronictl("switchover", "--master", "a", "--candidate", s.syncStandby(), "--force")
	leader := a
	for _, m := range []*machine{b, c} {
		if rows, err := s.query(m, "SELECT pg_is_in_recovery()"); err == nil && rows[0] == "f" {
			leader = m
		}
	}
	require.NotEqual(t, "a", leader.name)
	s.awaitPatroni(leader.name)
	clients.awaitWrites()

	t.Log("migrate all nodes")
	s.patronictl("pause", "--wait")
	s.takeOver(leader, leader)
	for _, m := range s.nodes {
		if m != leader {
			s.takeOver(m, leader)
		}
	}
	s.await("Patroni's slots to be dropped", func() error {
		if left := s.queryValue(leader, `SELECT slot_name FROM pg_replication_slots WHERE slot_name NOT LIKE 'pghad%'`); left != "" {
			return errors.New(left)
		}
		return nil
	})
	_, err = s.pghad(a, "switchover", "--to", "a", "--yes")
	require.NoError(t, err)
	clients.awaitWrites()
	for _, m := range s.nodes {
		require.Equal(t, data[m.name], inode(t, m), "%s was re-cloned", m.name)
	}
	clients.check("a")
}

// refused asserts that `pghad check` fails and reports the given reason why the node cannot be
// migrated yet.
func (s *site) refused(m *machine, why string) {
	s.t.Helper()
	_, err := s.pghad(m, "check")
	require.ErrorContains(s.t, err, why)
}

// takeOver stops Patroni on a node and lets pghad take over its server.
func (s *site) takeOver(m, leader *machine) {
	s.t.Helper()
	s.stop(m)
	output, err := s.pghad(m, "check")
	require.NoError(s.t, err)
	require.Contains(s.t, output, "can run")
	s.startPghad(m)
	s.await(m.name+" to be taken over", func() error {
		if m == leader {
			rows, err := s.query(m, "SELECT current_setting('pghad.revision')")
			if err == nil && len(rows) != 1 {
				err = errors.New("pghad does not manage the server yet")
			}
			return err
		}
		there, err := s.query(leader, "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming'")
		if now := strings.Join(there, " "); err == nil && !strings.Contains(now, m.name+".") {
			err = errors.New("streaming standbys: " + now)
		}
		return err
	})
}

// syncStandby returns the standby that Patroni may promote.
func (s *site) syncStandby() string {
	s.t.Helper()
	return s.queryValue(s.node("a"), "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'")
}

// inode returns the inode of PG_VERSION, which changes whenever the node is re-cloned.
func inode(t *testing.T, m *machine) uint64 {
	t.Helper()
	info, err := os.Stat(filepath.Join(m.path("data"), "PG_VERSION"))
	require.NoError(t, err)
	stat, is := info.Sys().(*syscall.Stat_t)
	require.True(t, is)
	return stat.Ino
}

// clients is a workload that writes continuously.
type clients struct {
	s       *site
	path    string
	ledger  *workload.Ledger
	writers *workload.Writers
}

func startClients(s *site) *clients {
	s.t.Helper()
	c := &clients{s: s, path: filepath.Join(s.dir, "ledger")}
	require.NoError(s.t, workload.CreateTable(s.t.Context(), s.target()))
	var err error
	c.ledger, err = workload.OpenLedger(c.path)
	require.NoError(s.t, err)
	c.writers, err = workload.StartWriters(workload.WritersConfig{Ledger: c.ledger, Target: s.target(), Count: 2})
	require.NoError(s.t, err)
	s.t.Cleanup(func() {
		_ = c.writers.Stop() // check has already verified the error
		_ = c.ledger.Close()
	})
	c.awaitWrites()
	return c
}

// awaitWrites waits until commits that start after this call are acknowledged.
func (c *clients) awaitWrites() {
	c.s.t.Helper()
	before := c.ledger.Counts().Acknowledged
	c.s.await("commits to be acknowledged", func() error {
		if now := c.ledger.Counts(); now.Acknowledged <= before+2 {
			return fmt.Errorf("%+v", now)
		}
		return nil
	})
}

// check asserts that all nodes have every acknowledged row.
func (c *clients) check(primary string) {
	t := c.s.t
	t.Helper()
	require.NoError(t, c.writers.Stop())
	require.NoError(t, c.ledger.Close())
	for _, gap := range c.writers.Gaps().All() {
		if gap.Length() > time.Second {
			t.Logf("no commit for %s", gap.Length())
		}
	}
	report, err := workload.Check(t.Context(), workload.CheckConfig{Ledger: c.path, Target: c.s.target(), Primary: primary, CatchUp: waitTimeout})
	require.NoError(t, err)
	require.Equal(t, workload.VerdictOK, report.Verdict(), "%+v", report)
	require.Empty(t, report.Absent)
}
