package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
)

func TestChooseServers(t *testing.T) {
	t.Parallel()
	var records record.Cluster
	records.Leader.Holder = "b"
	for i, name := range []string{"a", "b", "c", "new"} {
		member := record.Host{Name: name}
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

// TestPsql verifies that psql gets its arguments and the server list, and that its exit code is
// passed on.
func TestPsql(t *testing.T) {
	t.Parallel()
	var out, errs strings.Builder
	a := &app{Streams: Streams{Out: &out, Err: &errs, Env: []string{"PGHOST=elsewhere", "PGUSER=app"}}}
	dir := t.TempDir()
	program := "#!/bin/sh\necho \"$PGHOST $PGPORT $PGTARGETSESSIONATTRS $PGUSER $*\"; exit 3\n"
	require.NoError(t, os.WriteFile(dir+"/psql", []byte(program), 0o700))
	err := a.runPsql(dir, servers{Hosts: []string{"a", "b"}, Ports: []int{1, 2}, Session: "any"}, []string{"-c", "select 1"})
	require.EqualError(t, err, "psql exited with status 3")
	require.Equal(t, 3, exitCode(err))
	require.Equal(t, "a,b 1,2 any app -c select 1\n", out.String())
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
	found := servers{Hosts: []string{"10.0.0.1", "::1"}, Ports: []int{5432, 5433}, Session: "read-write"}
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
		a := &app{Streams: Streams{Env: []string{"PGUSER=postgres"}}}
		require.Equal(t, want, a.isSuperuser(&cfg, strings.Fields(line)), line)
	}
	require.False(t, (&app{Streams: Streams{Env: []string{"PGUSER=app"}}}).isSuperuser(&cfg, nil))
}
