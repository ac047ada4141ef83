package processes_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/view"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/test/prove"
)

func startHosts(t *testing.T, subnet string) site {
	t.Helper()
	s := newSite(t, subnet)
	s.Start(initNodes...)
	s.awaitHealthy("n1")
	s.awaitCommit("n1", "CREATE TABLE IF NOT EXISTS orders (id int PRIMARY KEY)")
	return s
}

// shutDown stops a host cleanly, so that a primary without standbys can resume by itself.
func (s site) shutDown(host string) {
	s.t.Helper()
	require.NoError(s.t, s.Signal(syscall.SIGTERM, host))
}

func (s site) awaitHealthy(host string) {
	s.t.Helper()
	s.awaitList(host, "a healthy cluster", func(v view.View) bool { return v.Health.Healthy && len(v.Health.Warnings) == 0 })
}

// awaitCommit repeats a statement until the primary that a host knows has committed it.
func (s site) awaitCommit(host, statement string) {
	s.t.Helper()
	s.repeat(host, psql(statement)...)
}

func (s site) awaitStopped(names ...string) {
	s.t.Helper()
	for _, host := range names {
		s.until("PostgreSQL to stop on "+host, func() error {
			pid, err := process.Running(s.Data(host))
			if pid != 0 {
				return fmt.Errorf("process %d is running", pid)
			}
			return err
		})
	}
}

// recoverOn follows the manual on the only surviving host, without any pause.
func (s site) recoverOn(host string) {
	s.t.Helper()
	s.Must(host, "store", "repair", "--yes")
	s.Must(host, "failover", "--allow-data-loss", "--yes")
}

// fork lets the lost hosts elect a primary and commit while they cannot reach the survivor.
func (s site) fork() {
	s.t.Helper()
	s.shutDown("n3")
	s.Start("n1", "n2")
	s.awaitCommit("n1", "INSERT INTO orders VALUES (1) ON CONFLICT (id) DO UPDATE SET id = 1")
	s.awaitCommit("n1", "CHECKPOINT")
	s.Start("n3")
}

// TestLostHostsReturn verifies that the repair wins although the survivor has committed nothing, so
// that the records of the lost hosts look like a continuation of its own.
func TestLostHostsReturn(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := startHosts(t, "127.79.1")
	s.Kill("n1", "n2")
	s.recoverOn("n3")
	s.fork()
	for _, host := range []string{"n3", "n1"} {
		s.awaitList(host, "n3 to lead, with two strays", func(v view.View) bool {
			strays := 0
			for _, warning := range v.Health.Warnings {
				if warning.Code == "stray" {
					strays++
				}
			}
			return v.Leader == "n3" && strays == 2
		})
	}
	s.awaitStopped("n1", "n2")
	var members []any
	require.NoError(t, json.Unmarshal([]byte(s.Must("n3", "store", "members", "-o", "json")), &members))
	require.Len(t, members, 1, "the store must not depend on the lost hosts")

	t.Log("the remedy in the manual works")
	s.Kill("n1", "n2")
	_, err := s.Run("n3", "remove", "n1", "--yes", "--abandon-ca-key")
	require.ErrorContains(t, err, "exit status 3", "the removal is pending until a replica streams")
	s.Must("n3", "rotate", "ca")
	s.Join("n3", "n3")
	s.Must("n2", "reset", "--yes")
	require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, "n2.bundle"))) // from the rotation; bundle overwrites no file
	s.Must("n3", "bundle", "n2="+s.Subnet+".2")
	s.Join("n2", "n2")
	s.Start("n2")
	s.awaitCommit("n3", "INSERT INTO orders VALUES (2) ON CONFLICT DO NOTHING")
	require.Equal(t, "2", s.Must("n3", psql("SELECT sum(id) FROM orders")...))
}

// TestLostHostsReturnAfterTheirRemoval verifies that lost hosts give up their primary although the
// survivor has revoked their certificates.
func TestLostHostsReturnAfterTheirRemoval(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := startHosts(t, "127.78.42")
	s.Kill("n1", "n2")
	s.recoverOn("n3")
	for _, lost := range []string{"n1", "n2"} {
		s.until("the revocation for "+lost, func() error {
			_, _ = s.Run("n3", "remove", lost, "--yes", "--abandon-ca-key") // It fails if the removal is pending.
			return s.checkRequest(s.certificateOf(lost), false, 3, "2380/members")
		})
	}
	s.fork()
	for i, lost := range []string{"n1", "n2"} {
		s.until(lost+" to leave the old store and to be no primary", func() error {
			if _, err := s.Run(lost, "list"); err == nil || !strings.Contains(err.Error(), certs.ErrRevoked.Error()) {
				return fmt.Errorf("unexpected result: %w", err)
			}
			conn, err := s.connect(s.certificateOf(lost), i+1, "user=postgres target_session_attrs=primary")
			if err == nil {
				return errors.Join(errors.New("it is a primary"), conn.Close(t.Context()))
			}
			return nil
		})
	}
}

// TestLostHostsReturnAfterANewCA verifies that lost hosts stop although they cannot authenticate the
// survivor, both before and after it has stopped trusting them.
func TestLostHostsReturnAfterANewCA(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := startHosts(t, "127.79.2")
	s.Kill("n1", "n2")
	s.recoverOn("n3")
	rotate := func(args ...string) {
		s.Must("n3", append([]string{"rotate"}, args...)...)
		s.Join("n3", "n3")
		for _, lost := range []string{"n1", "n2"} {
			require.NoError(t, os.RemoveAll(filepath.Join(s.Dir, lost+".bundle")))
		}
	}
	refusal := func(host string) string {
		found, err := filepath.Glob(filepath.Join(s.Dir, host, "*", "refused-by"))
		require.NoError(t, err)
		require.Len(t, found, 1)
		return found[0]
	}
	rotate("ca")
	rotate("certificates")
	s.fork()
	s.awaitStopped("n1", "n2")

	t.Log("an operator can end the wait")
	s.shutDown("n3")
	_, err := s.Run("n1", "store", "repair", "--yes")
	require.ErrorContains(t, err, refusal("n1"))
	require.NoError(t, os.Remove(refusal("n1")))
	require.NoError(t, os.Remove(refusal("n2")))
	s.awaitCommit("n1", "INSERT INTO orders VALUES (3) ON CONFLICT DO NOTHING")

	t.Log("a survivor that refuses their certificates stops them too")
	s.Kill("n1", "n2")
	s.Start("n3")
	s.awaitList("n3", "n3 to lead", func(v view.View) bool { return v.Leader == "n3" })
	rotate("ca", "--finish")
	s.fork()
	s.awaitStopped("n1", "n2")
	refusal("n1")
	refusal("n2")
}

// TestRepairedCopyDoesNotStopProduction repairs a copy of one host at another address, where it
// declares the other hosts lost. Production then starts while the copy is running.
func TestRepairedCopyDoesNotStopProduction(t *testing.T) {
	prove.Only(t, "faults")
	t.Parallel()
	s := startHosts(t, "127.79.3")
	s.Must("n1", "bundle", "n3="+s.Subnet+".13")
	s.Kill("n1", "n2", "n3")
	original, staging := filepath.Join(s.Dir, "n3"), filepath.Join(s.Dir, "staging")
	out, err := exec.Command("cp", "-a", original, staging).CombinedOutput()
	require.NoError(t, err, "%s", out)
	text, err := os.ReadFile(s.File("staging"))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(s.File("staging"), []byte(strings.ReplaceAll(string(text), original, staging)), 0o600))
	s.Join("staging", "n3")
	s.Start("staging")
	s.Must("staging", "store", "repair", "--yes")
	s.repeat("staging", "failover", "--allow-data-loss", "--yes") // refused until the copy has voted

	s.Start("n1", "n2", "n3")
	s.awaitHealthy("n1")
	s.awaitCommit("n1", "INSERT INTO orders VALUES (1) ON CONFLICT DO NOTHING")
	s.awaitList("staging", "the copy to remain separate", func(v view.View) bool { return v.Leader == "n3" && !v.Health.Healthy })
	s.awaitHealthy("n3")
}
