package clients_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/integration/traffic"
	"github.com/pghad/pghad/internal/test/testbed"
)

// This file has the helpers for the tests of upgrades and restores.

// installation returns the directory in which scripts/postgres-versions installs a major version.
func installation(tb testing.TB, major int) string {
	tb.Helper()
	dir, err := filepath.Abs(fmt.Sprint(cmp.Or(os.Getenv("POSTGRES_CACHE"), "../../../../.cache/postgres"), "/", major))
	require.NoError(tb, err)
	testbed.Need(tb, dir+"/bin/postgres", fmt.Sprint("scripts/postgres-versions --install ", major))
	return dir
}

// install makes a major version available to nodes.
func (c *cluster) install(major int, nodes ...string) {
	for _, node := range nodes {
		require.NoError(c.tb, os.Symlink(installation(c.tb, major), filepath.Join(c.Dir, node, strconv.Itoa(major))))
	}
}

// tool runs a program as PostgreSQL's user.
func (c *cluster) tool(program string, args ...string) string {
	c.tb.Helper()
	cmd := c.Account.Command(program, args...)
	cmd.Dir = filepath.Join(c.Dir, "n1")
	out, err := cmd.CombinedOutput()
	require.NoError(c.tb, err, "%s", out)
	return strings.TrimSpace(string(out))
}

// sql runs statements as the superuser on the primary.
func (c *cluster) sql(statements ...string) string {
	c.tb.Helper()
	args := []string{"psql", "--", "-XAtq", "-v", "ON_ERROR_STOP=1", "-d", "orders"}
	for _, statement := range statements {
		args = append(args, "-c", statement)
	}
	return c.Must("n1", args...)
}

// addBallast adds a table of about the given size.
func (c *cluster) addBallast(megabytes int) {
	c.sql("CREATE TABLE ballast (text text) WITH (fillfactor = 10)", // one row per page, which needs little WAL
		fmt.Sprintf("INSERT INTO ballast SELECT repeat('x', 500) FROM generate_series(1, %d)", megabytes<<7), "VACUUM ANALYZE ballast", "CHECKPOINT")
}

func (c *cluster) startTraffic() *traffic.Traffic {
	c.tb.Helper()
	if c.pooler == "" {
		c.pooler = c.startPgBouncer()
	}
	return traffic.Start(c.tb, c.url, c.pooler)
}

// awaitSettled waits until pghad list reports a healthy cluster without a pending replacement.
func (c *cluster) awaitSettled() (view clusterview.View) {
	c.tb.Helper()
	c.await("a healthy cluster", func(context.Context) error {
		view = clusterview.View{}
		err := c.List("n1", &view)
		if err == nil && (!view.Health.Healthy || view.Data != nil && view.Data.Pending != "") {
			err = fmt.Errorf("%+v, %+v", view.Health, view.Data)
		}
		return err
	})
	return view
}

// requireExit verifies the exit code of a command that has failed.
func (c *cluster) requireExit(code int, err error) {
	c.tb.Helper()
	var exit *exec.ExitError
	require.ErrorAs(c.tb, err, &exit)
	require.Equal(c.tb, code, exit.ExitCode(), "%v", err)
}

// runUntil starts a command, and returns as soon as a node has logged the given text. The returned
// function waits for the command.
func (c *cluster) runUntil(node, text, on string, args ...string) (wait func() error) {
	c.tb.Helper()
	log := filepath.Join(c.Dir, node+".log")
	before, err := os.ReadFile(log)
	require.NoError(c.tb, err)
	result := make(chan error, 1)
	go func() { _, err := c.Run(on, args...); result <- err }()
	ctx, cancel := context.WithTimeout(c.tb.Context(), waitTimeout)
	defer cancel()
	require.NoError(c.tb, testbed.Until(ctx, 10*time.Millisecond, node+" to log "+text, func(context.Context) error {
		ended := len(result) > 0
		if now, err := os.ReadFile(log); err != nil || strings.Contains(string(now[len(before):]), text) {
			return err
		} else if ended {
			c.tb.Fatalf("the command ended early: %v", <-result)
		}
		return errors.New("not yet")
	}))
	return func() error { return <-result }
}

// killHost kills a host, which then answers no packets, and returns the function that boots it.
func (c *cluster) killHost(node string) (boot func()) {
	require.NoError(c.tb, c.Machine(node).Freeze())
	heal := c.cut(testbed.Cut{From: []string{node}})
	require.NoError(c.tb, c.Machine(node).Kill(c.tb.Context()))
	return func() { heal(); c.Start(node) }
}

// replicasOf returns the other nodes.
func replicasOf(primary string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return node == primary })
}

// socketDir returns the directory of a node's Unix socket.
func (c *cluster) socketDir(node string) string {
	pidFile, err := os.ReadFile(filepath.Join(c.Dir, node, "data", "postmaster.pid"))
	require.NoError(c.tb, err)
	return strings.Split(string(pidFile), "\n")[4]
}

// mountXFS mounts a new file system on a directory.
func mountXFS(tb testing.TB, dir string) {
	tb.Helper()
	out, err := exec.Command("sh", "-ec", `truncate -s 8G $0/image; mkfs.xfs -q $0/image; mount -o loop $0/image $0`, dir).CombinedOutput()
	require.NoError(tb, err, "%s", out)
	tb.Cleanup(func() { require.NoError(tb, exec.Command("umount", "--lazy", dir).Run()) })
}

// addArchiving adds the settings for archiving, restores and clones to a node's configuration.
func (c *cluster) addArchiving(node string, l layout) {
	dir, own := filepath.Join(c.Dir, "archive"), filepath.Join(c.Dir, node)
	if node == nodes[0] {
		require.NoError(c.tb, c.Account.MakeDir(dir))
	}
	// The nodes share a host, so each has its own location for a tablespace.
	const restore = `cp -a DIR/base/. $0; if [ -d OWN/space ]; then cd $0/pg_tblspc; t=$(ls); mv $t/* OWN/space; rmdir $t; ln -s OWN/space $t; fi`
	archive := "cmp -s %p DIR/%f || { test ! -e DIR/%f && cp %p DIR/%f.$$ && mv DIR/%f.$$ DIR/%f; }"
	if l.pgBackRest {
		archive = c.pgBackRest(own+"/data") + " archive-push %p"
	}
	expand := strings.NewReplacer("DIR", dir, "OWN", own).Replace
	commands := testbed.Archiving{Archive: expand(archive), Restore: c.restoreCommand(l, own+"/data"), Backup: expand(restore)}
	if l.cloneCommand {
		const clone = `from=$(readlink OWN/../n?/data/pg_tblspc/* | sed 's|.*|-T &=OWN/space/new|'); %s/bin/pg_basebackup -c fast -D $0 -d "$1" $from
 if [ -d OWN/space/new ]; then mv OWN/space/new/* OWN/space; rmdir OWN/space/new; ln -sfn OWN/space $0/pg_tblspc/*; fi`
		commands.Clone = fmt.Sprintf(expand(clone), installation(c.tb, newMajor))
	}
	c.AddArchiving(node, commands)
}

func (c *cluster) restoreCommand(l layout, dataDir string) string {
	if l.pgBackRest {
		return c.pgBackRest(dataDir) + " archive-get %f %p"
	}
	return "cp " + filepath.Join(c.Dir, "archive") + "/%f %p"
}

// pgBackRest returns the start of a pgBackRest command for a data directory.
func (c *cluster) pgBackRest(dataDir string) string {
	program, err := filepath.Abs("../../../../.cache/pgbackrest/usr/bin/pgbackrest")
	require.NoError(c.tb, err)
	require.FileExists(c.tb, program, "run scripts/unpack-debian sid .cache/pgbackrest pgbackrest")
	file := filepath.Join(filepath.Dir(dataDir), "pgbackrest.conf")
	settings := fmt.Sprintf("[global]\nrepo1-path=%s/archive\nlock-path=%[1]s/archive\nlog-level-file=off\ncompress-type=lz4\n[orders]\npg1-path=%s\n", c.Dir, dataDir)
	require.NoError(c.tb, os.WriteFile(file, []byte(settings), 0o644))
	return program + " --config=" + file + " --stanza=orders"
}

// stanza creates or upgrades the stanza, if the cluster uses pgBackRest.
func (c *cluster) stanza(l layout, command string) {
	if l.pgBackRest {
		primary := c.awaitSettled().Leader
		c.tool("sh", "-c", c.pgBackRest(filepath.Join(c.Dir, primary, "data"))+" --pg1-socket-path="+c.socketDir(primary)+" "+command)
	}
}

// query runs statements as the superuser on the server with the given socket directory.
func (c *cluster) query(socketDir string, statements ...string) string {
	c.tb.Helper()
	args := []string{"-XAtq", "-v", "ON_ERROR_STOP=1", "-h", socketDir, "orders"}
	for _, statement := range statements {
		args = append(args, "-c", statement)
	}
	return c.tool(c.binDir+"/psql", args...)
}

func (c *cluster) awaitValue(socketDir, query, want string) {
	c.tb.Helper()
	c.await(query, func(context.Context) error {
		if got := c.query(socketDir, query); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// stopAll stops the cluster, the primary last.
func (c *cluster) stopAll() {
	c.tb.Helper()
	primary := c.awaitSettled().Leader
	c.Stop(replicasOf(primary)...)
	c.Stop(primary)
}

// startAll starts a stopped cluster, beginning with the given node.
func (c *cluster) startAll(first string) {
	c.tb.Helper()
	for _, node := range append([]string{first}, replicasOf(first)...) {
		c.Start(node)
	}
	c.awaitHealthy() // The records may be from before the stop.
	c.awaitSettled()
}
