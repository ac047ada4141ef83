package clients_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// backUp takes the base backup of a cluster with layout.archive.
func (c *cluster) backUp() {
	c.tb.Helper()
	const script = `rm -rf "$1"; "$0/psql" -Xq -v ON_ERROR_STOP=1 -h "$3" -At -c "SELECT pg_backup_start('test', true) IS NULL" \
 -c "\! mkdir -m 700 $1; tar -C $2 -h --exclude='pgsql_tmp*' --exclude='postmaster.*' --exclude='pg_wal/*' --exclude='pg_replslot/*' -c . | tar -C $1 -x" \
 -c "\o $1/backup_label" -c "SELECT labelfile FROM pg_backup_stop()"`
	primary := c.awaitSettled().Leader
	c.tool("sh", "-ec", script, c.binDir, filepath.Join(c.Dir, "archive", "base"), filepath.Join(c.Dir, primary, "data"), c.socketDir(primary))
}

func restoreTo(target time.Time) []string {
	return []string{"restore", "--time", target.UTC().Format("2006-01-02T15:04:05.000000Z")}
}

// restore restores the running cluster, and returns the seconds for which clients have waited.
func (c *cluster) restore() float64 {
	c.tb.Helper()
	clients, target := c.startTraffic(), time.Now()
	clients.AwaitWrites()
	began := time.Now()
	c.Must(c.awaitSettled().Leader, append(restoreTo(target), "--yes")...)
	pause, failures := clients.Stop()
	require.NoError(c.tb, failures)
	clients.RequireRows(target)
	require.Zero(c.tb, clients.Count("at BETWEEN $1 AND $2", target, began))
	require.Equal(c.tb, "off t", c.sql("SELECT format('%s %s', current_setting('default_transaction_read_only'), current_setting('max_worker_processes') <> '0')"))
	c.Must(c.awaitSettled().Leader, "check", "--archive")
	return pause.Seconds()
}

// TestRestorePause verifies that no query fails, and prints the wait of the clients.
func TestRestorePause(t *testing.T) { //nolint:tparallel // the sizes are measured in turn
	t.Parallel()
	prove.Only(t, "procedures")
	for _, megabytes := range []int{0, 1 << 10} {
		if !*large && megabytes > 0 {
			continue
		}
		t.Run(fmt.Sprint(megabytes, "MB"), func(t *testing.T) {
			c := startLayout(t, layout{archive: true})
			c.addBallast(megabytes)
			c.backUp()
			var pauses []float64
			for range *repeats {
				syscall.Sync()
				pauses = append(pauses, c.restore())
			}
			t.Logf("%s: median pause %.1f s of %.1f", c.sql("SELECT pg_size_pretty(sum(pg_database_size(oid))) FROM pg_database"), median(pauses), pauses)
		})
	}
}

// prompt is a restore that is waiting for the operator at a terminal.
type prompt struct {
	*exec.Cmd
	answer io.Writer
	socket string // of the recovered server
	output string // up to the question
}

func (c *cluster) awaitPrompt(node string, target time.Time) (p prompt) {
	c.tb.Helper()
	ctx, cancel := context.WithTimeout(c.tb.Context(), waitTimeout)
	c.tb.Cleanup(cancel)
	p.Cmd = exec.CommandContext(ctx, "script", "-qec", "exec "+c.Binary+" "+strings.Join(restoreTo(target), " ")+" -c "+c.File(node), os.DevNull)
	p.Env = testbed.AgentEnv()
	output, err := p.StdoutPipe()
	require.NoError(c.tb, err)
	p.answer, err = p.StdinPipe()
	require.NoError(c.tb, err)
	require.NoError(c.tb, c.hosts[node].Do(p.Start))
	text, err := bufio.NewReader(output).ReadString('?')
	require.NoError(c.tb, err, text)
	p.output, p.socket = text, regexp.MustCompile(`psql -h '(.*)'`).FindStringSubmatch(text)[1]
	return p
}

// TestRestoreChangesNothingUntilConfirmed ends a restore at its prompt in every way, and then completes
// one.
func TestRestoreChangesNothingUntilConfirmed(t *testing.T) {
	prove.OnlyExhaustive(t)
	c := startLayout(t, layout{archive: true})
	c.sql("CREATE TABLE dropped AS SELECT 7")
	c.backUp()
	clients, target := c.startTraffic(), time.Now()
	c.sql("DROP TABLE dropped")
	_, err := c.Run("n2", append(restoreTo(target), "--yes")...)
	c.requireExit(1, err)
	_, err = c.Run("n1", "restore", "--latest", "--yes")
	c.requireExit(1, err)

	glob := func(pattern string) []string {
		found, err := filepath.Glob(filepath.Join(c.Dir, pattern))
		require.NoError(t, err)
		return found
	}
	for _, end := range []func(prompt){
		func(p prompt) { _, _ = io.WriteString(p.answer, "y\n\nno\n"); c.requireExit(1, p.Wait()) },
		func(p prompt) { require.NoError(t, p.Process.Kill()) }, // the terminal is lost
		func(p prompt) {
			require.NoError(t, exec.Command("pkill", "-KILL", "-P", fmt.Sprint(p.Process.Pid)).Run())
		},
		func(p prompt) { c.Must("n1", "switchover", "--yes"); c.requireExit(1, p.Wait()) },
	} {
		histories := glob("archive/*.history")
		p := c.awaitPrompt("n1", target)
		require.Equal(t, "7\non\n0", c.tool(c.binDir+"/psql", "-XAt", "-h", p.socket, "orders", "-c", "TABLE dropped", "-c", "SHOW transaction_read_only", "-c", "SHOW max_worker_processes"))
		require.Equal(t, histories, glob("archive/*.history"))
		end(p)
		_ = p.Wait() // it may have been killed
		c.await("the copy to be deleted", func(context.Context) error {
			if left := glob("n1/data.made*"); len(left) > 0 {
				return fmt.Errorf("found %v", left)
			}
			return nil
		})
	}
	_, failures := clients.Stop()
	require.NoError(t, failures)
	clients.RequireDurable()
	require.Nil(t, c.awaitSettled().Data)
	c.restore()
}

// TestRestoreLosesPrimary verifies that a later term makes a confirmed restore void.
func TestRestoreLosesPrimary(t *testing.T) {
	t.Parallel()
	prove.Only(t, "procedures")
	c := startLayout(t, layout{archive: true})
	c.backUp()
	clients, target, primary := c.startTraffic(), time.Now(), c.awaitSettled().Leader
	clients.AwaitWrites()
	wait := c.runUntil(primary, "putting the new data in place", primary, append(restoreTo(target), "--yes")...)
	boot := c.killHost(primary)
	_, _ = clients.Stop() // Requests in flight may fail.
	require.Error(t, wait())
	boot()
	c.awaitSettled()
	clients.RequireDurable()
}
