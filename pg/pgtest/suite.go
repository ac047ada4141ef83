//go:build unix

package pgtest

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/test/pgdirs"
	"github.com/pghad/pghad/internal/test/ports"
	"github.com/pghad/pghad/pg"
)

// Suite configures [Run]. BinDir and New are required.
type Suite struct {
	// BinDir is the directory of the PostgreSQL binaries that the controllers use.
	BinDir string
	// New returns a controller for a stopped server. It is called concurrently, and should release
	// the controller in t.Cleanup. The suite stops the server before that.
	New func(t *testing.T, host Host) pg.Controller
	// Skip optionally returns the reason for skipping a recipe, or "" to play it.
	Skip func(recipe string) string
	// AtOnce is the number of recipes that are played concurrently. Default: 8.
	AtOnce int

	// FullSize selects full-scale loads and waits, which take a gigabyte and minutes.
	FullSize bool
	// Scripts replaces the recipes with this number of random scripts, whose seeds start at FirstSeed.
	// A script passes if the model can reproduce its results.
	Scripts   int
	FirstSeed uint64
	// RecordTo is a directory that receives the observations of each recipe.
	RecordTo string
}

// Host describes the server that a controller must manage for the suite.
//
// The server must listen on 127.0.0.1 and on a Unix socket in StateDir, where it must admit the test
// as the superuser postgres without a password. It must run with restart_after_crash = off,
// wal_receiver_status_interval = 1s and wal_retrieve_retry_interval = 100ms.
type Host struct {
	Name string
	// DataDir is the data directory. The suite calls Init for one host, and copies the result to the
	// DataDir of every other host after New has returned.
	DataDir string
	// StateDir is for the socket and for the controller's own files. It does not exist yet.
	StateDir string
	Port     int

	// ReplicationUser is the role that Init creates for replication, with ReplicationPassword.
	ReplicationUser     string
	ReplicationPassword string
	// InitArgs are additional arguments of initdb.
	InitArgs []string
	// Parameters are additional server settings.
	Parameters map[string]string
	// HBA holds the pg_hba.conf rules for clients, which apply while client access is open.
	HBA []string
	// StreamTimeout is the value for wal_sender_timeout and wal_receiver_timeout.
	StreamTimeout time.Duration
}

// operationTimeout limits the controller calls of the suite itself. Only a failing test reaches it.
const operationTimeout = 90 * time.Second

// frozenPromotions lists the recipes that promote a server while its checkpointer is frozen.
var frozenPromotions = []string{"C04-own-setting", "C10-control-file", "C22-source-is-promoted", "X04-setting-from-empty"}

// Run plays each recipe as a subtest, on new servers in temporary directories. If a controller
// supports pg.FeatureGuard, the suite sets a deadline that never passes.
func Run(t *testing.T, suite Suite) {
	t.Helper()
	require.NotEmpty(t, suite.BinDir, "Suite.BinDir is required")
	require.NotNil(t, suite.New, "Suite.New is required")
	template := suite.newTemplate(t)
	factory := func(t *testing.T, names []string) pgmodel.Servers {
		t.Helper()
		suite.skipIfUnsuitable(t, template)
		return suite.newServers(t, template, names)
	}
	pgmodel.Run(t, factory, pgmodel.AtOnce(cmp.Or(suite.AtOnce, 8)), pgmodel.FullSize(suite.FullSize),
		pgmodel.Scripts(suite.FirstSeed, suite.Scripts), pgmodel.RecordTo(suite.RecordTo))
}

// newTemplate returns the data directory of a new cluster after a clean shutdown. Every server starts
// from a copy of it, which is equivalent to a base backup.
func (suite Suite) newTemplate(t *testing.T) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*operationTimeout)
	defer cancel()
	n := suite.newNode(t, "template")
	require.NoError(t, n.Init(ctx))
	require.NoError(t, n.StartPrimary(ctx, unlimitedLease{}, pg.SyncSetting{}))
	c, err := dial(ctx, n, "postgres", nil)
	require.NoError(t, err, "the server must admit the superuser postgres on a socket in Host.StateDir")
	defer c.close()
	for _, statement := range []string{
		`CREATE ROLE client LOGIN; CREATE TABLE rows(id text COLLATE "C"); GRANT ALL ON rows TO client; CREATE TABLE held(i int)`,
		// Without the template databases, the copies are smaller.
		"ALTER DATABASE template0 IS_TEMPLATE false",
		"ALTER DATABASE template1 IS_TEMPLATE false",
		"DROP DATABASE template0",
		"DROP DATABASE template1",
	} {
		_, err := c.conn.Exec(ctx, statement).ReadAll()
		require.NoError(t, err, statement)
	}
	require.NoError(t, n.Stop(ctx, pg.StopFast))
	return n.host.DataDir
}

// skipIfUnsuitable skips a recipe that the caller has excluded, or that the server's version
// cannot play.
func (suite Suite) skipIfUnsuitable(t *testing.T, template string) {
	t.Helper()
	recipe := filepath.Base(t.Name())
	if suite.Skip != nil {
		if reason := suite.Skip(recipe); reason != "" {
			t.Skip(reason)
		}
	}
	text, err := os.ReadFile(filepath.Join(template, "PG_VERSION"))
	require.NoError(t, err)
	major, err := strconv.Atoi(strings.TrimSpace(string(text)))
	require.NoError(t, err)
	if major < 14 && recipe == "C10-standby-source" {
		t.Skip("before PostgreSQL 14, pg_rewind refuses a standby as its source")
	}
	if major >= 19 && slices.Contains(frozenPromotions, recipe) {
		t.Skip("since PostgreSQL 19, a promotion waits for all server processes, including a frozen checkpointer")
	}
}

func (suite Suite) newServers(t *testing.T, template string, names []string) *realServers {
	t.Helper()
	s := &realServers{
		t:        t,
		names:    names,
		nodes:    map[string]*node{},
		links:    map[string]*link{},
		clients:  map[string]*client{},
		outcomes: map[string]pgmodel.Outcome{},
	}
	t.Cleanup(s.close) // runs after the nodes' cleanups, which are registered later
	for _, name := range names {
		n := suite.newNode(t, name)
		out, err := exec.CommandContext(t.Context(), "cp", "-a", template+"/.", n.host.DataDir).CombinedOutput()
		require.NoError(t, err, string(out))
		s.nodes[name] = n
	}
	for _, from := range names {
		for _, to := range names {
			if from != to {
				s.links[from+">"+to] = newLink(t, s.nodes[to].host.Port)
			}
		}
	}
	t.Cleanup(s.thawAll) // runs before the nodes' cleanups, because a frozen process cannot shut down
	return s
}

// node is a server and its controller.
type node struct {
	pg.Controller

	t      *testing.T
	host   Host
	binDir string
}

// newNode creates a controller with its own directories and port. At the end of the test, the server
// is stopped and the directories are removed.
func (suite Suite) newNode(t *testing.T, name string) *node {
	t.Helper()
	root, err := os.MkdirTemp("", "pgtest") //nolint:usetesting // the server's user needs access, and the socket path must be short
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, pgdirs.RemoveAll(root)) })
	require.NoError(t, os.Chmod(root, 0o755))
	host := newHost(name, root, freePort(t))
	n := &node{Controller: suite.New(t, host), t: t, host: host, binDir: suite.BinDir}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), operationTimeout)
		defer cancel()
		require.NoError(t, n.Stop(ctx, pg.StopImmediate))
	})
	if n.Supports(pg.FeatureGuard) {
		require.NoError(t, n.SetDeadline(t.Context(), func() time.Duration { return leaseDuration }))
	}
	return n
}

// newHost describes a server that matches the model: small WAL segments, checkpoints only on request,
// WAL retained only by slots, queries that can block replay indefinitely, and no timeout on
// replication connections.
func newHost(name, root string, port int) Host {
	return Host{
		Name:                name,
		DataDir:             filepath.Join(root, "data"),
		StateDir:            filepath.Join(root, "state"),
		Port:                port,
		ReplicationUser:     "replicator",
		ReplicationPassword: "conformance",
		InitArgs:            []string{"--encoding=UTF8", "--locale=C", "--data-checksums", "--wal-segsize=1", "--no-sync"},
		Parameters: map[string]string{
			"shared_buffers":              "16MB",
			"max_connections":             "30",
			"autovacuum":                  "off",
			"checkpoint_timeout":          "1h",
			"max_wal_size":                "8GB",
			"min_wal_size":                "2MB",
			"wal_keep_size":               "0",
			"max_standby_streaming_delay": "-1",
			"max_standby_archive_delay":   "-1",
		},
		HBA:           []string{"local all client trust"},
		StreamTimeout: time.Hour,
	}
}

// freePort returns a port below the ephemeral range, so that an outgoing connection cannot take it
// before the server listens.
func freePort(t *testing.T) int {
	t.Helper()
	free, err := ports.Free(1)
	require.NoError(t, err)
	return free[0]
}

func (n *node) status() pg.Status {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), operationTimeout)
	defer cancel()
	status, err := n.Status(ctx)
	require.NoError(n.t, err)
	return status
}

func (n *node) walFile(name string) string { return filepath.Join(n.host.DataDir, "pg_wal", name) }

// place writes a file that is owned by the server's user.
func (n *node) place(path, content string) {
	n.t.Helper()
	data, err := os.Stat(n.host.DataDir)
	require.NoError(n.t, err)
	require.NoError(n.t, os.WriteFile(path, []byte(content), 0o600))
	require.NoError(n.t, chownLike(path, data))
}

func chownLike(path string, like os.FileInfo) error {
	stat, ok := like.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	return os.Chown(path, int(stat.Uid), int(stat.Gid))
}

// leaseDuration is longer than any recipe.
const leaseDuration = 24 * time.Hour

// unlimitedLease is a write lease that is always valid.
type unlimitedLease struct{}

func (unlimitedLease) Check() error     { return nil }
func (unlimitedLease) Until() time.Time { return time.Now().Add(leaseDuration) }
