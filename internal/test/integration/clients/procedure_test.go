package clients_test

import (
	"context"
	"encoding/json"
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
	dir, err := filepath.Abs(fmt.Sprint("../../../../.cache/postgres/", major))
	require.NoError(tb, err)
	require.DirExists(tb, dir, "run scripts/postgres-versions --install %d", major)
	return dir
}

// install makes a major version available to nodes.
func (c *cluster) install(major int, nodes ...string) {
	for _, node := range nodes {
		require.NoError(c.tb, os.Symlink(installation(c.tb, major), filepath.Join(c.dir, node, strconv.Itoa(major))))
	}
}

// tool runs a program as PostgreSQL's user.
func (c *cluster) tool(program string, args ...string) string {
	c.tb.Helper()
	cmd := c.account.Command(program, args...)
	cmd.Dir = filepath.Join(c.dir, "n1")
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
	return c.must("n1", args...)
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
		text, err := c.run("n1", "list", "-o", "json")
		view = clusterview.View{}
		if err = errors.Join(err, json.Unmarshal([]byte(text), &view)); err == nil && (!view.Health.Healthy || view.Data != nil && view.Data.Pending != "") {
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
	log := filepath.Join(c.dir, node+".log")
	before, err := os.ReadFile(log)
	require.NoError(c.tb, err)
	result := make(chan error, 1)
	go func() { _, err := c.run(on, args...); result <- err }()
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
	require.NoError(c.tb, c.machine(node).Freeze())
	heal := c.cut(testbed.Cut{From: []string{node}})
	require.NoError(c.tb, c.machine(node).Kill(c.tb.Context()))
	return func() { heal(); c.start(node) }
}

// replicasOf returns the other nodes.
func replicasOf(primary string) []string {
	return slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return node == primary })
}

// socketDir returns the directory of a node's Unix socket.
func (c *cluster) socketDir(node string) string {
	pidFile, err := os.ReadFile(filepath.Join(c.dir, node, "data", "postmaster.pid"))
	require.NoError(c.tb, err)
	return strings.Split(string(pidFile), "\n")[4]
}

// mountXFS mounts a new file system on the cluster's directory.
func (c *cluster) mountXFS() {
	out, err := exec.Command("sh", "-ec", `truncate -s 8G $0/image; mkfs.xfs -q $0/image; mount -o loop $0/image $0`, c.dir).CombinedOutput()
	require.NoError(c.tb, err, "%s", out)
	c.tb.Cleanup(func() { require.NoError(c.tb, exec.Command("umount", "--lazy", c.dir).Run()) })
}

// addArchiving adds the settings for archiving and restores to a node's configuration.
func (c *cluster) addArchiving(node string) {
	dir := filepath.Join(c.dir, "archive")
	if node == nodes[0] {
		require.NoError(c.tb, c.account.MakeDir(dir))
	}
	text, err := os.ReadFile(c.file(node))
	require.NoError(c.tb, err)
	settings := strings.ReplaceAll(`
backup: {command: [/bin/cp, -a, DIR/base/., "{dir}"], restore_command: "cp DIR/%f %p"}
postgres:
  archive: {command: "cmp -s %p DIR/%f || { test ! -e DIR/%f && cp %p DIR/%f.tmp && mv DIR/%f.tmp DIR/%f; }"}
`, "DIR", dir)
	require.NoError(c.tb, os.WriteFile(c.file(node), []byte(strings.Replace(string(text), "\npostgres:\n", settings, 1)), 0o644))
}
