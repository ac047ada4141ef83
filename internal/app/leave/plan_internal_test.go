package leave

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

type settings = map[string]string

func newDeparture(t *testing.T) *Departure {
	t.Helper()
	d := &Departure{Superuser: handover.Superuser}
	d.Bind(setup.Place{File: "/etc/pghad.yaml"}, system{}, d)
	d.DataDir = t.TempDir()
	d.StateDir = t.TempDir()
	return d
}

func newPlanner(t *testing.T, controller pgctl.Config) *planner {
	t.Helper()
	return &planner{Departure: newDeparture(t), controller: controller, converted: true, staged: map[string]string{}}
}

func TestReverseSettings(t *testing.T) {
	t.Parallel()
	p := newPlanner(t, pgctl.Config{Parameters: settings{"Work_Mem": "64MB", "ssl_ca_file": "/etc/pghad/ca.crt"}})
	earlier := settings{"work_mem": "4MB", "cluster_name": "15/main", "wal_level": "minimal", "synchronous_standby_names": "old"}
	current := settings{
		"work_mem": "64MB", "cluster_name": "db1", "wal_sender_timeout": "8s", "ssl_ca_file": "/etc/pghad/ca.crt",
		"wal_level": "replica", "max_replication_slots": "16", "synchronous_standby_names": "",
		"archive_command": "push %p", "archive_timeout": "300s",
	}
	require.Equal(t, settings{
		"work_mem": "64MB", "cluster_name": "15/main",
		"wal_level": "replica", "max_replication_slots": "16", "synchronous_standby_names": "",
		"archive_command": "push %p", "archive_timeout": "300s",
	}, p.reverseSettings(current, earlier))

	earlier["archive_command"] = "cp %p /archive"
	require.NotContains(t, p.reverseSettings(current, earlier), "archive_timeout")

	earlier["ssl_ca_file"] = "only-on-the-first-host.crt"
	require.Equal(t, "/etc/pghad/ca.crt", p.reverseSettings(current, earlier)["ssl_ca_file"])
	delete(earlier, "ssl_ca_file")
	p.controller.HBA = []string{"hostssl all app all cert"}
	require.Equal(t, "/etc/pghad/ca.crt", p.reverseSettings(current, earlier)["ssl_ca_file"])
}

func TestDifferences(t *testing.T) {
	t.Parallel()
	base := settings{"work_mem": "4MB", "ssl": "true", "jit": "off", "app.key": "1", "hba_file": "/etc/hba"}
	wanted := settings{"work_mem": "8MB", "ssl": "on", "port": "5432", "app.other": "2"}
	defaults := settings{"work_mem": "4096", "ssl": "off", "jit": "on", "port": "5432", "hba_file": ""}
	require.Equal(t, settings{"work_mem": "8MB", "jit": "on", "app.other": "2"}, differences(base, wanted, defaults))
}

func TestAccessRulesReturn(t *testing.T) {
	t.Parallel()
	const original = "# The shop.\nlocal all all peer\nhost  shop  shop  10.0.0.0/24  md5\n"
	own := []string{"local all all peer", "host shop shop 10.0.0.0/24 md5"}
	stage := func(rules ...string) *planner {
		hba := append([]string{"hostssl all postgres 10.0.0.12/32 cert"}, rules...)
		p := newPlanner(t, pgctl.Config{HBA: hba, Ident: []string{"pghad /. postgres"}, ReplicationUser: handover.RolePrefix})
		require.NoError(t, os.WriteFile(filepath.Join(p.DataDir, conf.HBAFile+conf.FormerSuffix), []byte(original), 0o600))
		require.NoError(t, p.stageAccess())
		return p
	}
	p := stage(own...)
	require.Equal(t, original, p.staged[conf.HBAFile])
	require.Empty(t, strings.TrimSpace(p.staged[conf.IdentFile]))
	require.Equal(t, []string{handover.RolePrefix}, p.Roles)

	const ldap = "host all all all ldap ldapbindpasswd=SECRET"
	p = stage(ldap)
	require.Equal(t, "local all \"postgres\" peer\n"+ldap+"\n", p.staged[conf.HBAFile])
	require.NotContains(t, p.remaining.Under(""), "SECRET")
}

func TestReturnToOrigin(t *testing.T) {
	t.Parallel()
	p := newPlanner(t, pgctl.Config{})
	p.controller = pgctl.Config{
		BinDir:              testbed.NeedPostgres(t),
		DataDir:             p.DataDir,
		StateDir:            p.StateDir,
		SocketDir:           "/tmp",
		ReplicationPassword: "secret",
	}
	p.converted = false // The data directory has no earlier settings.
	p.major = 15
	file := filepath.Join(t.TempDir(), conf.MainFile)
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	p.Origin = &handover.Origin{Major: 14, Service: setup.NewService("shop", "postgres"), Files: settings{conf.MainFile: file}}
	require.Error(t, p.checkOrigin(t.Context()), "the old service has the wrong binaries")
	p.Origin.Major = 15
	require.NoError(t, p.checkOrigin(t.Context()))

	p.controller.Parameters = settings{"work_mem": "8MB", "wal_level": "logical"}
	p.Origin.CommandLine = settings{"work_mem": handover.Digest("4MB")}
	require.NoError(t, p.checkOrigin(t.Context()))
	p.Origin.CommandLine["wal_level"] = handover.Digest("replica")
	require.ErrorContains(t, p.checkOrigin(t.Context()), "wal_level", "the server would not start with a logical slot")
}

// TestLinkedFileIsRestoredUnchanged covers a configuration that another tool manages.
func TestLinkedFileIsRestoredUnchanged(t *testing.T) {
	t.Parallel()
	d := newDeparture(t)
	d.Untouched = []string{conf.MainFile}
	path := filepath.Join(d.DataDir, conf.MainFile)
	d.Origin = &handover.Origin{Files: settings{conf.MainFile: path}, Links: settings{conf.MainFile: "/store/postgresql.conf"}}
	require.False(t, d.Origin.Owns(conf.MainFile))
	require.NoError(t, writeDirectory(d.DataDir, settings{conf.MainFile: "", conf.AutoFile: "ssl = 'off'\n"}))
	require.NoError(t, writeDirectory(filepath.Join(d.StateDir, standaloneDir), settings{conf.HBAFile: "", conf.IdentFile: "", alteredFile: "ssl = 'on'\n"}))
	for range 2 {
		require.NoError(t, d.installFiles())
	}
	target, err := os.Readlink(path)
	require.NoError(t, err)
	require.Equal(t, "/store/postgresql.conf", target)
	altered, err := os.ReadFile(filepath.Join(d.DataDir, conf.AutoFile))
	require.NoError(t, err)
	require.Equal(t, "ssl = 'on'\nssl = 'off'\n", string(altered))
}

func TestInstalledFileKeepsItsLinkAndACopy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, conf.MainFile)
	require.NoError(t, os.WriteFile(dir+"/managed", []byte("old\n"), 0o600))
	require.NoError(t, os.Symlink("managed", path))
	d := newDeparture(t)
	d.Targets = settings{conf.MainFile: path}
	require.NoError(t, writeDirectory(filepath.Join(d.StateDir, standaloneDir), settings{conf.MainFile: "new\n"}))
	for range 2 {
		require.NoError(t, d.installFile(conf.MainFile))
	}
	for file, want := range (settings{dir + "/managed": "new\n", path + leftSuffix: "old\n"}) {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, want, string(text))
	}
}

func TestFailedInstallationKeepsTheSignalFile(t *testing.T) {
	t.Parallel()
	d := newDeparture(t)
	require.NoError(t, writeDirectory(filepath.Join(d.StateDir, standaloneDir), map[string]string{conf.MainFile: "", conf.HBAFile: "", conf.IdentFile: ""}))
	require.NoError(t, writeDirectory(d.DataDir, map[string]string{"standby.signal": "", conf.MainFile + leftSuffix: ""}))
	require.NoError(t, os.Mkdir(filepath.Join(d.DataDir, conf.MainFile), 0o700))
	require.Error(t, d.installFiles())
	require.FileExists(t, filepath.Join(d.DataDir, "standby.signal"))
}
