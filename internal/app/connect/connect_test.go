package connect

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

func TestChooseServers(t *testing.T) {
	t.Parallel()
	var records stored.Cluster
	records.Leader.Holder = "b"
	for i, name := range []string{"a", "b", "c", "new"} {
		member := stored.Host{Name: name}
		if name != "new" { // this node has not published its address yet
			member.Value.SetAddress("10.0.0."+string(rune('1'+i)), 5432+i)
		}
		records.Members = append(records.Members, member)
	}
	for _, tt := range []struct{ node, session, want string }{
		{"", "read-write", "host=10.0.0.2,10.0.0.1,10.0.0.3 port=5433,5432,5434 target_session_attrs=read-write connect_timeout=2"},
		{"", "standby", "host=10.0.0.3,10.0.0.1,10.0.0.2 port=5434,5432,5433 target_session_attrs=standby connect_timeout=2"},
		{"c", "read-write", "host=10.0.0.3 port=5434 target_session_attrs=any connect_timeout=2"},
	} {
		got, err := chooseServers(records, tt.node, tt.session)
		require.NoError(t, err)
		require.Equal(t, tt.want, got.dsn())
	}
	_, err := chooseServers(records, "d", "any")
	require.EqualError(t, err, `unknown node "d"; the nodes are a, b, c, new`)
	_, err = chooseServers(records, "new", "any")
	require.EqualError(t, err, "no node has published its PostgreSQL address; see pghad list")
}

// TestChooseServersIncludesNodesThatAreDown verifies that a node without a member record is listed
// last with its recorded address, or else reported as omitted.
func TestChooseServersIncludesNodesThatAreDown(t *testing.T) {
	t.Parallel()
	var up, down stored.Member
	up.SetAddress("10.0.0.2", 5432)
	down.SetAddress("10.0.0.1", 5433)
	records := stored.Cluster{Members: []stored.Host{{Name: "b"}}}
	records.Members[0].Value = up
	records.Status.Value.Nodes = map[string]stored.NodeStatus{"a": {ConnURL: down.ConnURL}, "b": {}, "old": {}}

	got, err := chooseServers(records, "", "read-write")
	require.NoError(t, err)
	require.Equal(t, Servers{Hosts: []string{"10.0.0.2", "10.0.0.1"}, Ports: []int{5432, 5433}, Session: "read-write", omitted: []string{"old"}}, got)
	got, err = chooseServers(records, "a", "read-write")
	require.NoError(t, err)
	require.Equal(t, Servers{Hosts: []string{"10.0.0.1"}, Ports: []int{5433}, Session: "any"}, got)
}

// TestChooseServersOmitsWitnesses verifies that a witness is never listed, whether it is up or
// down.
func TestChooseServersOmitsWitnesses(t *testing.T) {
	t.Parallel()
	records := stored.Cluster{Members: []stored.Host{{Name: "a"}, {Name: "up"}}}
	records.Members[0].Value.SetAddress("10.0.0.1", 5432)
	records.Members[1].Value = stored.Member{Witness: true, ConnURL: "postgres://10.0.0.2:5432/postgres"}
	records.Status.Value.Nodes = map[string]stored.NodeStatus{"down": {Witness: true, ConnURL: "postgres://10.0.0.3:5432/postgres"}}

	got, err := chooseServers(records, "", "any")
	require.NoError(t, err)
	require.Equal(t, Servers{Hosts: []string{"10.0.0.1"}, Ports: []int{5432}, Session: "any"}, got)
	for _, witness := range []string{"up", "down"} {
		_, err = chooseServers(records, witness, "any")
		require.Error(t, err, witness)
	}
}

// TestDriverStrings verifies the output for each driver, and that pgx can use the default output.
func TestDriverStrings(t *testing.T) {
	t.Parallel()
	first := config.Initdb{Database: "shop:eu", PasswordFile: filepath.Join(t.TempDir(), "password")}
	require.NoError(t, os.WriteFile(first.PasswordFile, []byte("a&b+\n"), 0o600))
	const plain = "postgresql://shop%3Aeu:a%26b%2B@h:1/shop%3Aeu?target_session_attrs=prefer-standby&connect_timeout=2"
	for driver, want := range map[string]string{
		"":                 plain,
		driverPgx:          plain,
		driverSubscription: strings.TrimSuffix(plain, "&connect_timeout=2") + "&keepalives_idle=1&keepalives_interval=1&keepalives_count=3&tcp_user_timeout=3000",
		driverLibpq:        plain + "&keepalives_idle=1&keepalives_interval=1&keepalives_count=4&tcp_user_timeout=5000",
		driverJDBC:         "jdbc:postgresql://h:1/shop%3Aeu?targetServerType=preferSecondary&connectTimeout=2&tcpKeepAlive=true&user=shop%3Aeu&password=a%26b%2B",
	} {
		got, err := Servers{Hosts: []string{"h"}, Ports: []int{1}, Session: preferStandby, driver: driver}.url(first)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for driver, want := range map[string]string{
		driverAsyncpg:    "postgresql://h:1,[::1]:2/?target_session_attrs=any",
		driverDjango:     "postgresql:///?host=h,::1&port=1,2&target_session_attrs=any",
		driverSQLAlchemy: "postgresql+psycopg:///?host=h,::1&port=1,2&target_session_attrs=any",
	} {
		got, err := Servers{Hosts: []string{"h", "::1"}, Ports: []int{1, 2}, Session: "any", driver: driver}.url(config.Initdb{})
		require.NoError(t, err)
		got, _, hasTimeout := strings.Cut(got, "&connect_timeout=2&keepalives")
		require.Equal(t, want, got)
		require.Equal(t, driver != driverAsyncpg, hasTimeout)
	}
	parsed, err := pgconn.ParseConfig(plain)
	require.NoError(t, err)
	require.Equal(t, []string{"shop:eu", "a&b+", "shop:eu"}, []string{parsed.User, parsed.Password, parsed.Database})
}

// TestPsql verifies that psql gets its arguments and the server list, and that its exit code is
// passed on.
func TestPsql(t *testing.T) {
	t.Parallel()
	var out, errs strings.Builder
	psql := Psql{Out: &out, Err: &errs, Env: []string{"PGHOST=elsewhere", "PGUSER=app"}}
	dir := t.TempDir()
	program := "#!/bin/sh\necho \"$PGHOST $PGPORT $PGTARGETSESSIONATTRS $PGUSER $PGCONNECT_TIMEOUT $*\"; exit 3\n"
	require.NoError(t, testbed.WriteExecutable(dir+"/psql", []byte(program)))
	err := psql.run(dir, Servers{Hosts: []string{"a", "b"}, Ports: []int{1, 2}, Session: "any"}, []string{"-c", "select 1"})
	require.EqualError(t, err, "psql exited with status 3")
	var exit *task.Error
	require.ErrorAs(t, err, &exit)
	require.Equal(t, 3, exit.Code)
	require.Equal(t, "a,b 1,2 any app 2 -c select 1\n", out.String())
}

// TestConnectionStrings verifies that clients get the nodes' TLS verification settings if the CA
// file is world-readable, and that the URL includes the initial database, its owner and the
// password.
func TestConnectionStrings(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ca, password := filepath.Join(dir, "c a"), filepath.Join(dir, "password")
	require.NoError(t, os.WriteFile(ca, nil, 0o644))
	require.NoError(t, os.WriteFile(password, []byte("a b/c@\n"), 0o600))
	found := Servers{Hosts: []string{"10.0.0.1", "::1"}, Ports: []int{5432, 5433}, Session: "read-write"}
	verified := found
	verified.verify(config.Replication{SSLMode: "verify-full", SSLRootCert: ca})
	require.Equal(t, "host=10.0.0.1,::1 port=5432,5433 target_session_attrs=read-write connect_timeout=2 sslmode=verify-full sslrootcert='"+ca+"'", verified.dsn())
	for _, nodes := range []config.Replication{{SSLMode: "verify-full", SSLRootCert: password}, {SSLMode: "prefer", SSLRootCert: ca}, {SSLMode: "require"}} {
		before := found
		before.verify(nodes)
		require.Equal(t, found, before)
	}

	plain, err := found.url(config.Initdb{})
	require.NoError(t, err)
	require.Equal(t, "postgresql://10.0.0.1:5432,[::1]:5433/?target_session_attrs=read-write&connect_timeout=2", plain)
	full, err := found.url(config.Initdb{Database: "orders", Owner: "app", PasswordFile: password})
	require.NoError(t, err)
	require.Equal(t, "postgresql://app:a%20b%2Fc%40@10.0.0.1:5432,[::1]:5433/orders?target_session_attrs=read-write&connect_timeout=2", full)
	_, err = found.url(config.Initdb{Database: "orders", PasswordFile: dir + "/none"})
	require.EqualError(t, err, "could not read the password of role orders: "+dir+"/none: no such file")
}

// TestIsSuperuser verifies which psql arguments connect as the superuser, and may therefore use the
// Unix socket.
func TestIsSuperuser(t *testing.T) {
	t.Parallel()
	var cfg config.Config
	cfg.Postgres.Superuser = "postgres"
	for line, want := range map[string]bool{
		"": true, "-U app": false, "-Uapp": false, "-qU app orders": false, "--username=app": false, "-U postgres orders": true,
		"orders": true, "orders app": false, "-X orders": true, "-c x orders": true, "-c x orders app": false, "-d user=app": false,
		"postgresql://app@/orders": false, "-h elsewhere": false, "--frobnicate": false, "-v a=b -f x": true,
	} {
		psql := Psql{Env: []string{"PGUSER=postgres"}}
		require.Equal(t, want, psql.isSuperuser(&cfg, strings.Fields(line)), line)
	}
	require.False(t, Psql{Env: []string{"PGUSER=app"}}.isSuperuser(&cfg, nil))
}

// quiet is a UI that discards the notes.
type quiet struct{ task.UI }

func (quiet) Sayf(string, ...any) {}

func TestReplicaStrings(t *testing.T) {
	t.Parallel()
	var records stored.Cluster
	for _, name := range []string{"a", "b", "reports"} {
		node := stored.Host{Name: name}
		node.Value.SetAddress(name, 5432)
		node.Value.Server = 160000
		node.Value.Tags.NoLoadBalance = name != "b"
		records.Members = append(records.Members, node)
	}
	records.Leader.Holder = "a"
	servers, err := chooseServers(records, "", sessions["replica"])
	require.NoError(t, err)
	require.Equal(t, []string{"b", "a"}, servers.Hosts)
	for _, c := range []struct {
		format             Format
		fallsBack, spreads bool
	}{
		{Format{}, true, false},
		{Format{Driver: driverLibpq}, true, true},
		{Format{Driver: driverLibpq, Balance: new(false)}, true, false},
		{Format{Driver: driverJDBC}, true, true},
		{Format{Driver: driverAsyncpg}, true, false},
		{Format{Driver: driverSubscription}, false, false},
	} {
		text, err := c.format.Render(t.Context(), quiet{}, &config.Config{}, servers)
		require.NoError(t, err)
		require.Equal(t, c.fallsBack, strings.Contains(text, "prefer"), text)
		require.Equal(t, c.spreads, strings.Contains(strings.ToLower(text), "balance"), text)
	}
	servers.version = 150018
	text, err := (&Format{Driver: driverLibpq}).Render(t.Context(), quiet{}, &config.Config{}, servers)
	require.NoError(t, err)
	require.NotContains(t, text, libpqBalancing)
}

// TestOtherLogin verifies that names stay text, and that another user never gets the initial role's password.
func TestOtherLogin(t *testing.T) {
	t.Parallel()
	cfg := &config.Config{Initdb: config.Initdb{Database: "shop", PasswordFile: filepath.Join(t.TempDir(), "password")}}
	require.NoError(t, os.WriteFile(cfg.Initdb.PasswordFile, []byte("secret\n"), 0o600))
	for format, want := range map[Format][]string{
		{URL: true, Database: "a/b?c"}:        {"a/b?c", "shop", "secret"},
		{URL: true, User: "jo@x"}:             {"shop", "jo@x", ""},
		{Database: "it's\tx=1", User: `a\ b`}: {"it's\tx=1", `a\ b`, ""},
	} {
		text, err := format.Render(t.Context(), quiet{}, cfg, Servers{Hosts: []string{"h"}, Ports: []int{1}, Session: "any"})
		require.NoError(t, err)
		parsed, err := pgconn.ParseConfig(text)
		require.NoError(t, err)
		require.Equal(t, want, []string{parsed.Database, parsed.User, parsed.Password}, text)
	}
}
