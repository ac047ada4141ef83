package processes_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestSettings tries unusual values for every parameter of the installed PostgreSQL, from each
// possible source. With those values a cluster adds a node, fails over, rewinds the old primary and
// switches over. Many parameters are tested at once; a failing group is bisected to identify the
// parameter.
func TestSettings(t *testing.T) {
	t.Parallel()
	prove.Only(t, "settings")
	bin := testbed.NeedPostgres(t)
	list, err := listParameters(t.Context(), testbed.Dir(t), bin)
	require.NoError(t, err)
	for _, p := range list {
		require.NotEmpty(t, p.values(), "chosenValues has no value for %s: add one", p.Name)
	}
	for _, from := range sources {
		for round := range rounds {
			t.Run(fmt.Sprintf("%s-%d", from.name, round+1), func(t *testing.T) {
				t.Parallel()
				chosen := choose(slices.DeleteFunc(slices.Clone(list), func(p parameter) bool { return !from.takes(p) }), round)
				if from.checked {
					maps.DeleteFunc(chosen, func(name, value string) bool {
						return conf.CheckParameters(map[string]string{name: value}) != nil
					})
				}
				names := slices.Sorted(maps.Keys(chosen))
				t.Logf("%d settings", len(names))
				culprits, err := bisectFailure(names, func(names []string) error { return try(t, from, pick(chosen, names)) })
				require.NoError(t, err, "these settings fail with source %s: %.2000v", from.name, pick(chosen, culprits))
			})
		}
	}
}

// source is a method of setting PostgreSQL parameters, such as the configuration file or ALTER
// SYSTEM.
type source struct {
	name    string
	takes   func(parameter) bool
	checked bool // pghad validates values from this source
	apply   func(trial *trial, ctx context.Context) error
}

var sources = []source{
	{name: "file", takes: inFile, checked: true}, // set before the first start
	{name: "record", takes: inFile, checked: true, apply: (*trial).record},
	{name: "roles", takes: inSession, apply: (*trial).alterRoles},
	{name: "system", takes: inFile, apply: (*trial).alterSystem},
}

// inFile excludes parameters that apply only to a single transaction.
func inFile(p parameter) bool {
	return !strings.HasPrefix(p.Name, "transaction_") || p.Name == "transaction_timeout"
}

func inSession(p parameter) bool {
	return inFile(p) && (p.Context == "user" || p.Context == "superuser")
}

// bisectFailure bisects names to find a minimal failing subset. The error is nil if nothing fails.
// Parameters that fail only in combination are returned together.
func bisectFailure(names []string, try func([]string) error) ([]string, error) {
	err := try(names)
	if err == nil || len(names) < 2 {
		return names, err
	}
	for _, half := range [][]string{names[:len(names)/2], names[len(names)/2:]} {
		if found, err := bisectFailure(half, try); err != nil {
			return found, err
		}
	}
	return names, err
}

func pick(all map[string]string, names []string) map[string]string {
	chosen := make(map[string]string, len(names))
	for _, name := range names {
		chosen[name] = all[name]
	}
	return chosen
}

// trial is a cluster with unusual settings.
type trial struct {
	*testbed.Cluster
	chosen  map[string]string
	dir     string
	marks   int     // number of acknowledged commits
	refused []error // statements that the server rejected
}

// try runs the scenario on a new cluster with the chosen settings from the given source.
func try(t *testing.T, from source, chosen map[string]string) (err error) {
	t.Helper()
	slots <- struct{}{}
	defer func() { <-slots }()
	binary := program(t)
	dir := testbed.Dir(t)
	c := &trial{dir: dir, chosen: make(map[string]string, len(chosen))}
	for name, value := range chosen {
		c.chosen[name] = strings.ReplaceAll(value, "{dir}", dir)
	}
	require.NoError(t, c.createFiles())
	store := testbed.StartStore(t, testbed.StoreConfig{Kind: testbed.StoreEtcd})
	parameters := map[string]string{"shared_buffers": "16MB"}
	if from.apply == nil {
		maps.Copy(parameters, c.chosen)
	}
	c.Cluster, err = testbed.NewCluster(testbed.ClusterConfig{
		Binary: binary, Dir: dir, Store: store, BinDir: testbed.NeedPostgres(t), Timing: timing, Parameters: parameters,
	})
	require.NoError(t, err)
	defer func() {
		if err != nil {
			for _, name := range c.Names() {
				t.Logf("=== %s\n%s", name, c.LogTail(name))
			}
		}
		require.NoError(t, c.Kill())
	}()
	err = c.runScenario(t.Context(), from)
	t.Logf("%d settings: %v", len(chosen), err)
	for _, refused := range c.refused {
		t.Log(refused)
	}
	return err
}

// createFiles creates the files that the settings refer to.
func (c *trial) createFiles() error {
	certificate, err := testbed.NewCertificate(c.dir, netip.MustParseAddr("127.0.0.1"))
	if err != nil {
		return err
	}
	account, err := testbed.ServerAccount()
	if err != nil {
		return err
	}
	return errors.Join(account.Own(certificate.CA), account.Own(certificate.Cert), account.Own(certificate.Key),
		account.MakeDir(filepath.Join(c.dir, "logs")), os.Chmod(c.dir, 0o777)) // for external_pid_file
}

// runScenario creates the cluster, adds a node, kills the primary while it has unreplicated WAL,
// and switches over.
func (c *trial) runScenario(ctx context.Context, from source) error {
	for _, step := range []struct {
		what string
		do   func(ctx context.Context) error
	}{
		{"a cluster of two", func(ctx context.Context) error {
			if err := errors.Join(c.StartNode("a"), c.StartNode("b")); err != nil {
				return err
			}
			if err := c.awaitHealthy(ctx, "a", 2); err != nil {
				return err
			}
			_, err := c.Query(ctx, "a", testbed.ClientRoleSQL(c.Target().User, c.Target().Password))
			return err
		}},
		{"the settings", func(ctx context.Context) error {
			if from.apply == nil {
				return nil
			}
			return from.apply(c, ctx)
		}},
		{"a new node", func(ctx context.Context) error { return errors.Join(c.StartNode("c"), c.awaitHealthy(ctx, "a", 3)) }},
		{"a commit", func(ctx context.Context) error { return c.mark(ctx, "a", "on") }},
		{"a failover and a rewind", c.failOver},
		{"a switchover", func(ctx context.Context) error {
			leader, err := c.AwaitLeader(ctx)
			if err != nil {
				return err
			}
			// A switchover can time out on a busy host.
			if err := testbed.Until(ctx, time.Second, "a switchover", func(ctx context.Context) error {
				_, err := c.Command(ctx, "switchover", "--to", "a", "--yes")
				return err
			}); err != nil {
				return err
			}
			return errors.Join(c.awaitHealthy(ctx, "a", 3), c.mark(ctx, "a", "on"), c.awaitMarks(ctx, leader))
		}},
	} {
		limited, cancel := context.WithTimeoutCause(ctx, 2*waitTimeout, errors.New("timed out"))
		err := step.do(limited)
		cancel()
		if err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	return nil
}

// awaitHealthy waits until the given node leads a healthy cluster of n nodes.
func (c *trial) awaitHealthy(ctx context.Context, leader string, n int) error {
	_, err := c.AwaitHealthy(ctx, testbed.Goal{Leader: leader, Nodes: n})
	return err
}

// failOver kills the primary while it has a commit that no other node has.
func (c *trial) failOver(ctx context.Context) error {
	if err := c.freezeSenders(ctx, "a"); err != nil {
		return err
	}
	if err := c.sql(ctx, "a", "local", "CREATE TABLE lost ()"); err != nil {
		return err
	}
	traces, err := c.Traces("a")
	if err != nil {
		return err
	}
	if err := c.KillNode("a"); err != nil {
		return err
	}
	leader, err := c.AwaitLeader(ctx, "a")
	if err != nil {
		return err
	}
	if err := c.mark(ctx, leader, "on"); err != nil {
		return err
	}
	if err := errors.Join(c.StartNode("a"), c.awaitHealthy(ctx, leader, 3)); err != nil {
		return err
	}
	if back, err := traces.Comeback(); err != nil || !slices.Contains(back.Steps, "rewind") || slices.Contains(back.Steps, "clone") {
		return errors.Join(err, fmt.Errorf("a rejoined by %s, want a rewind", back))
	}
	return c.awaitMarks(ctx, "a")
}

// freezeSenders suspends a node's walsenders. It loops because pghad's own probes start short-lived
// walsenders.
func (c *trial) freezeSenders(ctx context.Context, node string) error {
	frozen := map[string]bool{}
	return testbed.Until(ctx, 10*time.Millisecond, "the walsenders to be stopped", func(ctx context.Context) error {
		senders, err := c.Query(ctx, node, "SELECT pid FROM pg_stat_replication")
		if err != nil {
			return err
		}
		for _, pid := range senders {
			if frozen[pid] {
				continue
			}
			sender, errGone := c.Backend(node, pid)
			if errGone == nil {
				errGone = sender.Signal(syscall.SIGSTOP)
			}
			frozen[pid] = errGone == nil
			err = errors.Join(err, errGone, errors.New("walsender "+pid+" is new"))
		}
		return err
	})
}

// mark commits a marker table.
func (c *trial) mark(ctx context.Context, name, synchronous string) error {
	c.marks++
	return c.sql(ctx, name, synchronous, "CREATE TABLE mark_"+strconv.Itoa(c.marks)+" ()")
}

// awaitMarks waits until a node has all marker tables.
func (c *trial) awaitMarks(ctx context.Context, name string) error {
	for {
		rows, err := c.Query(ctx, name, "SELECT count(*) FROM pg_class WHERE relname ~ '^mark_'")
		if err == nil && rows[0] == strconv.Itoa(c.marks) {
			return nil
		}
		if ctx.Err() != nil {
			return fmt.Errorf("%s has %v of %d commits: %w", name, rows, c.marks, errors.Join(context.Cause(ctx), err))
		}
	}
}

// sql runs a statement in a session that overrides the settings it depends on.
func (c *trial) sql(ctx context.Context, name, synchronous, statement string) error {
	target := c.Target()
	config, err := pgconn.ParseConfig("sslmode=prefer")
	if err != nil {
		return err
	}
	for _, node := range target.Nodes {
		if node.Name == name {
			config.Host, config.Port = node.Host, uint16(node.Port)
		}
	}
	config.Fallbacks, config.TLSConfig = nil, nil
	config.User, config.Password, config.Database = target.User, target.Password, target.Database
	config.RuntimeParams = map[string]string{
		"synchronous_commit": synchronous, "default_transaction_read_only": "off", "default_transaction_isolation": "read committed",
		"statement_timeout": "0", "search_path": "public", "client_encoding": "UTF8", "local_preload_libraries": "",
	}
	conn, err := pgconn.ConnectConfig(ctx, config)
	if err != nil {
		return fmt.Errorf("connect to %s at %s: %w", name, net.JoinHostPort(config.Host, strconv.Itoa(int(config.Port))), err)
	}
	defer func() { _ = conn.Close(ctx) }() // cleanup
	_, err = conn.Exec(ctx, statement).ReadAll()
	return err
}

// record applies the settings through the cluster-wide configuration.
func (c *trial) record(ctx context.Context) error {
	text, err := yaml.Marshal(map[string]any{"postgres": map[string]any{"parameters": c.chosen}})
	if err != nil {
		return err
	}
	path := filepath.Join(c.dir, "record.yaml")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		return err
	}
	_, err = c.Command(ctx, "edit-config", "--replace", path, "--yes", "--wait")
	return err
}

// alterRoles applies the settings to the roles and the database that pghad uses.
func (c *trial) alterRoles(ctx context.Context) error {
	return c.alter(ctx, []string{"a"}, "ALTER ROLE ALL", "ALTER DATABASE postgres", "ALTER ROLE postgres", "ALTER ROLE replicator", "ALTER ROLE postgres IN DATABASE postgres")
}

// alterSystem applies the settings with ALTER SYSTEM on each server.
func (c *trial) alterSystem(ctx context.Context) error {
	nodes := []string{"a", "b"}
	if err := c.alter(ctx, nodes, "ALTER SYSTEM"); err != nil {
		return err
	}
	for _, name := range nodes {
		// Retry, because pghad may already have reloaded some settings, and pre_auth_delay delays
		// new sessions.
		if err := testbed.Until(ctx, 100*time.Millisecond, "a reload of "+name, func(ctx context.Context) error {
			_, err := c.Query(ctx, name, "SELECT pg_reload_conf()")
			return err
		}); err != nil {
			return err
		}
	}
	return nil
}

// alter applies the settings with statements that start with the given prefixes. Statements that
// PostgreSQL rejects are only recorded, because a user could not apply them either.
func (c *trial) alter(ctx context.Context, nodes []string, prefixes ...string) error {
	var statements []string
	for _, prefix := range prefixes {
		for _, name := range slices.Sorted(maps.Keys(c.chosen)) {
			statements = append(statements, fmt.Sprintf(`%s SET %q TO %s`, prefix, name, literal(name, c.chosen[name])))
		}
	}
	for _, node := range nodes {
		refused, err := c.Try(ctx, node, statements)
		if err != nil {
			return err
		}
		c.refused = append(c.refused, refused...)
	}
	return nil
}

// literal formats a value as SQL. A list parameter gets one literal per element.
func literal(parameter, value string) string {
	quote := func(text string) string { return "'" + strings.ReplaceAll(text, "'", "''") + "'" }
	if !slices.Contains([]string{"search_path", "shared_preload_libraries", "session_preload_libraries", "local_preload_libraries", "temp_tablespaces", "DateStyle"}, parameter) {
		return quote(value)
	}
	var elements []string
	for element := range strings.SplitSeq(value, ",") {
		elements = append(elements, quote(strings.Trim(strings.TrimSpace(element), `"`)))
	}
	return strings.Join(elements, ", ")
}
