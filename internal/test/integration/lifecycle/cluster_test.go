package lifecycle_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	configFile    = "/etc/pghad.yaml"
	dataDir       = "/var/lib/postgresql/orders"
	tablespaceDir = "/srv/space"

	waitTimeout  = 3 * time.Minute
	pollInterval = 500 * time.Millisecond
)

// A site provides hosts.
type site interface {
	// newMachine starts an empty host. If address is empty, it assigns an unused address.
	newMachine(address string) (machine, string)
	// archive returns the directory that contains the WAL archive.
	archive() string
	// binDir returns the directory of a major version's binaries on the hosts.
	binDir(major int) string
	backupTool
}

// A machine is a host on which pghad and PostgreSQL are installed.
type machine interface {
	// path translates a path on the host to one that the test can open.
	path(name string) string
	// command returns a command that runs as root, in /root.
	command(ctx context.Context, args ...string) *exec.Cmd
	startAgent(ctx context.Context) error
	stopAgent(ctx context.Context) error
	// powerOff destroys the host without warning.
	powerOff(ctx context.Context) error
	log(ctx context.Context) ([]byte, error)
	installPostgres(major int) error
}

// node is a node of the cluster and its current host.
type node struct {
	machine
	name, address string
	witness       bool
}

// cluster is a running cluster and the model of its expected state.
type cluster struct {
	t      *testing.T
	site   site
	seed   uint64
	layout string
	random *rand.Rand
	logs   string // kept after a failure
	done   map[string]int
	client client
	hosts  []*node // all running hosts, including those that have not joined yet

	nodes      []*node
	named      int   // the number of node names used so far
	authority  *node // the host that has the CA key
	released   bool  // an earlier release created the cluster
	major      int
	oldest     int               // the version with which the cluster was created
	newest     int               // the newest version that is installed on the hosts
	parameters map[string]string // set with pghad edit-config
	copied     int               // the number of rows loaded with COPY
	backedUp   bool              // the latest backup belongs to the current data generation
	rebootDue  bool              // a command was interrupted since the last reboot
	retained   *retained         // nil unless the nodes retain old data
}

func newCluster(t *testing.T, s site, seed uint64) *cluster {
	t.Helper()
	logs, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), fmt.Sprintf("lifecycle-%d-", seed)) //nolint:usetesting // outlives a failed test
	require.NoError(t, err)
	t.Logf("seed %d: the commands and logs are in %s", seed, logs)
	t.Cleanup(func() {
		if !t.Failed() {
			require.NoError(t, os.RemoveAll(logs))
		}
	})
	return &cluster{
		t: t, site: s, seed: seed, layout: layoutServers, random: rand.New(rand.NewPCG(seed, 0)), logs: logs, done: map[string]int{}, client: client{rows: rows{}}, major: firstMajor, oldest: firstMajor, newest: firstMajor,
		parameters: map[string]string{
			"wal_level": "logical", "shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.max": "1234", "max_prepared_transactions": "10",
		},
	}
}

// notef appends a line to the transcript.
func (c *cluster) notef(format string, args ...any) {
	file, err := os.OpenFile(filepath.Join(c.logs, "transcript"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err == nil {
		_, err = fmt.Fprintf(file, "%s %s\n", time.Now().UTC().Format("15:04:05.000"), fmt.Sprintf(format, args...))
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		c.t.Error(err)
	}
}

// check fails the test if err is not nil, after saving the state of the running hosts.
func (c *cluster) check(err error) {
	c.t.Helper()
	if err == nil {
		return
	}
	c.notef("FAILED: %v", err)
	c.t.Errorf("seed %d: %v\nthe commands and logs are in %s", c.seed, err, c.logs)
	for _, n := range c.hosts {
		c.saveLog(n)
		if slices.Contains(c.nodes, n) {
			_, _ = c.try(n, "pghad", "list") // for the transcript
		}
		if m, ok := n.machine.(*container); ok && *holdFlag > 0 {
			c.t.Logf("enter %s with: nsenter --all --target %s", n.name, m.init)
		}
	}
	_ = timectx.Pause(c.t.Context(), *holdFlag)
	c.t.FailNow()
}

func (c *cluster) saveLog(n *node) {
	log, err := n.log(c.t.Context())
	if err == nil {
		err = os.WriteFile(filepath.Join(c.logs, n.name+"-"+filepath.Base(n.path(""))+".log"), log, 0o600)
	}
	if err != nil {
		c.notef("could not save the log of %s: %v", n.name, err)
	}
}

func (c *cluster) until(what string, try func() error) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	noted := time.Now()
	c.check(testbed.Until(ctx, pollInterval, what, func(context.Context) error {
		err := try()
		if err != nil && time.Since(noted) > 10*time.Second {
			noted = time.Now()
			c.notef("waiting for %s: %v", what, err)
		}
		return err
	}))
}

// output runs a command on a host and returns its standard output and standard error.
func (c *cluster) output(n *node, args ...string) (stdout, stderr string, err error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*waitTimeout)
	defer cancel()
	var out, errs bytes.Buffer
	cmd := n.command(ctx, args...)
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &out, &errs, time.Second // a server may inherit the pipes
	if err = cmd.Run(); errors.Is(err, exec.ErrWaitDelay) {
		err = nil
	}
	if err != nil {
		err = fmt.Errorf("%s# %s: %w: %s", n.name, strings.Join(args, " "), err, errs.String())
	}
	return strings.TrimSpace(out.String()), errs.String(), err
}

// try runs a command on a host and adds it to the transcript.
func (c *cluster) try(n *node, args ...string) (string, error) {
	c.notef("%s# %s", n.name, strings.Join(args, " "))
	stdout, stderr, err := c.output(n, args...)
	c.notef("succeeded: %t\n%s%s", err == nil, stderr, stdout)
	return stdout, err
}

// must is like try, but fails the test if the command fails.
func (c *cluster) must(n *node, args ...string) string {
	c.t.Helper()
	stdout, err := c.try(n, args...)
	c.check(err)
	return stdout
}

// pghad runs a pghad command as root. The arguments are separated by spaces.
func (c *cluster) pghad(n *node, arguments string) string {
	c.t.Helper()
	return c.must(n, strings.Fields("pghad "+arguments)...)
}

// asPostgres is the equivalent of `sudo -u postgres`. The arguments are separated by spaces.
func asPostgres(command string) []string {
	return strings.Fields("setpriv --reuid=postgres --regid=postgres --init-groups env --chdir=/ HOME=/var/lib/postgresql " + command)
}

// asAnyone runs a command as root or as the PostgreSQL user, because both must work.
func (c *cluster) asAnyone(command string) []string {
	if _, systemd := c.site.(*containers); !systemd || c.random.IntN(2) == 0 {
		return strings.Fields(command)
	}
	return asPostgres(command)
}

// start starts the agents in order, as an operator with one terminal per host would. Each command
// returns only when its node is ready, which can depend on the other nodes.
func (c *cluster) start(nodes ...*node) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	errs := make([]error, len(nodes))
	var commands sync.WaitGroup
	for i, n := range nodes {
		if i > 0 {
			_ = timectx.Pause(ctx, pollInterval) // the commands report a canceled context
		}
		c.notef("%s# systemctl start pghad", n.name)
		commands.Go(func() { errs[i] = n.startAgent(ctx) })
	}
	commands.Wait()
	c.check(errors.Join(errs...))
}

func (c *cluster) stop(nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		c.notef("%s# systemctl stop pghad", n.name)
		c.check(n.stopAgent(c.t.Context()))
	}
}

// others returns all nodes except the given ones.
func (c *cluster) others(except ...*node) []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return slices.Contains(except, n) })
}

// pick returns a random node other than the given ones.
func (c *cluster) pick(except ...*node) *node {
	nodes := c.others(except...)
	return nodes[c.random.IntN(len(nodes))]
}

// primaryLast returns all nodes, with the primary at the end.
func (c *cluster) primaryLast() []*node {
	primary := c.primary()
	return append(c.others(primary), primary)
}

// newHost starts an empty host that has the cluster's version of PostgreSQL.
func (c *cluster) newHost(name, address string) *node {
	c.t.Helper()
	n := &node{name: name}
	n.machine, n.address = c.site.newMachine(address)
	c.hosts = append(c.hosts, n)
	c.notef("new host for %s at %s", name, n.address)
	if m, ok := n.machine.(*container); ok {
		c.check(errors.Join(m.installPostgres(c.major), m.installPostgres(c.newest)))
	}
	return n
}

func (c *cluster) newName() string {
	c.named++
	return fmt.Sprint("db", c.named)
}

// destroy powers off the hosts and removes their nodes from the model.
func (c *cluster) destroy(nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		c.saveLog(n)
	}
	for _, n := range nodes {
		c.notef("the host of %s is destroyed", n.name)
		c.hosts = slices.DeleteFunc(c.hosts, func(h *node) bool { return h == n })
		c.check(n.powerOff(c.t.Context()))
	}
	c.nodes = c.others(nodes...)
}

// join moves a node's bundle to its host and runs `pghad join` there.
func (c *cluster) join(from, n *node) {
	c.t.Helper()
	file := "/root/" + n.name + ".bundle"
	bundle, err := os.ReadFile(from.path(file))
	c.check(errors.Join(err, os.Remove(from.path(file))))
	c.check(os.WriteFile(n.path(file), bundle, 0o600))
	if host, ok := n.machine.(*directory); ok { // All of such a host belongs to the server's user.
		c.check(host.site.account.Own(n.path(file)))
	}
	c.pghad(n, "join "+n.name+".bundle")
	c.check(os.Remove(n.path(file)))
	c.started(n)
}

// started starts the agent after `pghad init` or `pghad join` on a host without systemd.
func (c *cluster) started(n *node) {
	if _, ok := n.machine.(*directory); ok {
		c.start(n)
	}
	if !slices.Contains(c.nodes, n) {
		c.nodes = append(c.nodes, n)
	}
}

// createNodes creates a cluster of three nodes.
func (c *cluster) createNodes() {
	c.t.Helper()
	for i := range 3 {
		if i == 2 && c.layout != layoutServers {
			c.newWitnessHost(c.newName(), "")
		} else {
			c.newHost(c.newName(), "")
		}
	}
	for _, n := range c.hosts {
		if m, ok := n.machine.(*container); ok && m.site.release != "" && c.seed%2 == 1 && c.layout == layoutServers {
			c.released = true
			c.check(m.installPghad(c.t.Context(), m.site.release))
		}
	}
	first := c.hosts[0]
	command := c.initCluster(c.hosts, "")
	if !c.released {
		authority := c.secret(first, "ca.crt")
		c.pghad(first, command)
		c.equal(authority, c.secret(first, "ca.crt"))
		_, err := c.try(first, strings.Fields("pghad "+command+" --database other")...)
		require.Error(c.t, err, "init must refuse other arguments")
		c.verifyPrivileges()
	}
}

// initCluster runs `pghad init` on the first host, and joins the others. It returns the command.
func (c *cluster) initCluster(hosts []*node, options string) string {
	c.t.Helper()
	words := []string{"init --cluster orders" + options}
	for _, n := range hosts {
		flag := "--nodes"
		if n.witness {
			flag = "--witness"
		}
		words = append(words, flag, n.name+"="+n.address)
		if c.layout == layoutZones {
			words = append(words, "--zones", n.name+"="+c.zoneOf(n.name))
		}
	}
	command := strings.Join(words, " ")
	first := hosts[0]
	c.authority = first
	c.pghad(first, command)
	c.started(first)
	for _, n := range hosts[1:] {
		c.join(first, n)
	}
	c.awaitHealthy()
	return command
}

func (c *cluster) startClient() {
	ctx, cancel := context.WithCancel(c.t.Context())
	var writer sync.WaitGroup
	writer.Go(func() { c.client.run(ctx) })
	c.t.Cleanup(func() { cancel(); writer.Wait() })
	c.updateClient()
}

// create creates a cluster with a WAL archive, loads the database and starts the client.
func (c *cluster) create() {
	c.t.Helper()
	c.createNodes()
	_, systemd := c.site.(*containers)
	c.editConfig(true)
	if systemd {
		c.pgBackRest("stanza-create")
	}
	c.load(systemd)
	c.startClient()
	if c.major >= firstFailoverSlots {
		c.verifyRows() // The logical slot must be synchronized before the primary changes.
	}

	// One rolling restart applies the archive settings and upgrades an earlier release.
	for _, n := range c.primaryLast() {
		if !n.witness {
			c.addArchiveSettings(n)
		}
		if m, ok := n.machine.(*container); ok {
			c.check(m.installPghad(c.t.Context(), m.site.current))
		}
		c.stop(n)
		c.start(n)
		c.awaitHealthy()
	}
	c.verify()
	c.verifyAccess()
}

const pgBackRestSettings = `
backup:
  command: [/usr/bin/pgbackrest, --stanza=orders, "--pg1-path={dir}", "--type={target}", "--target={value}", restore]
  restore_command: pgbackrest --stanza=orders archive-get %f "%p"
postgres:
  archive:
    command: pgbackrest --stanza=orders archive-push %p
`

// addArchiveSettings adds the settings from docs/backup.md to a node's configuration file.
func (c *cluster) addArchiveSettings(n *node) {
	settings := pgBackRestSettings
	if d, ok := c.site.(*directories); ok {
		const command = "mkdir -p %[1]s && test ! -f %[1]s/%%f && cp %%p %[1]s/%%f || cmp -s %%p %[1]s/%%f"
		settings = fmt.Sprintf("\npostgres:\n  archive:\n    command: "+command+"\n", d.archiveOfServer())
	}
	text, err := os.ReadFile(n.path(configFile))
	c.check(err)
	c.check(os.WriteFile(n.path(configFile), bytes.Replace(text, []byte("\npostgres:\n"), []byte(settings), 1), 0o644))
}

// load creates the objects that procedures tend to overlook. Hosts that are directories cannot have
// a tablespace, because they would share its path.
func (c *cluster) load(tablespace bool) {
	primary, space := c.primary(), "pg_default"
	if tablespace {
		space = "space"
		c.sql(primary, "CREATE TABLESPACE space LOCATION '"+tablespaceDir+"'")
	}
	c.sql(primary, `CREATE EXTENSION pg_stat_statements;
		CREATE TABLE ledger (id int PRIMARY KEY); ALTER TABLE ledger OWNER TO orders;
		CREATE UNLOGGED TABLE scratch (id int);
		CREATE TABLE copied (id int); CREATE TABLE copied_to_space (id int PRIMARY KEY) TABLESPACE `+space)
	c.copied = 20000
	for _, table := range []string{"copied", "copied_to_space"} {
		c.sql(primary, fmt.Sprintf("COPY %s FROM PROGRAM 'seq %d'", table, c.copied))
	}
}

// dsn returns the application's connection settings, as printed by `pghad dsn`.
func (c *cluster) dsn(flags ...string) *pgconn.Config {
	c.t.Helper()
	from := c.servers()[0]
	if slices.Contains(c.nodes, c.authority) {
		from = c.authority
	}
	text, _, err := c.output(from, append([]string{"pghad", "dsn", "--url"}, flags...)...)
	c.check(err)
	address, query, _ := strings.Cut(text, "?")
	options, err := url.ParseQuery(query)
	c.check(err)
	options.Set("sslrootcert", from.path("/etc/pghad/ca.crt"))
	options.Set("connect_timeout", "2")
	config, err := pgconn.ParseConfig(address + "?" + options.Encode())
	c.check(err)
	return config
}

// updateClient gives the application the current connection string and CA certificate.
func (c *cluster) updateClient() {
	c.t.Helper()
	config := c.dsn()
	c.client.paused(func() {
		c.client.config = config
		c.client.disconnect(c.t.Context())
	})
}

// connect connects to a node as the superuser, with the node's own certificate.
func (n *node) connect(ctx context.Context) (*pgconn.PgConn, error) {
	return pgconn.Connect(ctx, n.conninfo()+" user=postgres dbname=orders")
}

func (n *node) conninfo() string {
	return fmt.Sprintf("host=%s port=5432 sslmode=verify-full sslrootcert=%[2]s/ca.crt sslcert=%[2]s/node.crt sslkey=%[2]s/node.key", n.address, n.path("/etc/pghad"))
}

// query runs statements on a node as the superuser, and returns the first column of the last result.
func (c *cluster) query(n *node, statements string) (values []string, err error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), waitTimeout)
	defer cancel()
	conn, err := n.connect(ctx)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()
	results, err := conn.Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, fmt.Errorf("%s on %s: %w", statements, n.name, err)
	}
	for _, row := range results[len(results)-1].Rows {
		values = append(values, string(row[0]))
	}
	return values, nil
}

// sql is like query, but joins the values with commas and fails the test after an error.
func (c *cluster) sql(n *node, statements string) string {
	c.t.Helper()
	values, err := c.query(n, statements)
	c.check(err)
	return strings.Join(values, ",")
}

// expect returns an error unless a query has the given result.
func (c *cluster) expect(n *node, query, want string) error {
	values, err := c.query(n, query)
	if got := strings.Join(values, ","); err == nil && got != want {
		return fmt.Errorf("%s on %s returns %q instead of %q", query, n.name, got, want)
	}
	return err
}
