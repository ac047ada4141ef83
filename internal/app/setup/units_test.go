package setup

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

// execStart formats a command as systemctl show does.
func execStart(command string) []string {
	return []string{"{ path=" + strings.Fields(command)[0] + " ; argv[]=" + command + " ; ignore_errors=no }"}
}

func TestServersOfUnits(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(name, text string) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	script := write("start", "#!/bin/sh\nBASE=/srv\n# pg_ctl start -D /old\nsu postgres -c \"pg_ctl -D $BASE/data -w start\"\n")
	config := write("my.conf", "data_directory = '/srv/data'\n")
	variables := write("sysconfig", "PGDATA=\"/srv/data\"\n")
	require.NoError(t, os.Mkdir(dir+"/my data", 0o700))

	for _, c := range []struct{ command, environment, file, want string }{
		{"/usr/pgsql-17/bin/postgres -D ${PGDATA}", "LANG=C PGDATA=/srv/data", "", "/srv/data"},
		{"/usr/bin/postmaster", "PGDATA=/other", variables + " (ignore_errors=yes)", "/srv/data"},
		{"/usr/bin/pg_ctl start --pgdata=/srv/data -s", "", "", "/srv/data"},
		{"/usr/bin/postgres -c config_file=" + config, "", "", "/srv/data"},
		{"/usr/bin/postgres -D " + dir + "/my data -p 5433", "", "", dir + "/my data"},
		{"/bin/sh " + script, "", "", "/srv/data"},
		{"/usr/bin/postgres -D data", "", "", "/srv/data"},
		{"/usr/bin/pg_receivewal -D /srv/data", "", "", ""},
		{"/usr/bin/pg_ctl reload", "PGDATA=/srv/data", "", ""},
		{"/usr/bin/sudo -u postgres /usr/bin/backup", "PGDATA=/srv/data", "", ""},
	} {
		found := serversOf(properties{"ExecStart": execStart(c.command), "Environment": {c.environment}, "EnvironmentFiles": {c.file}, "WorkingDirectory": {"/srv"}})
		if c.want == "" {
			require.Empty(t, found, c.command)
			continue
		}
		require.NotEmpty(t, found, c.command)
		for _, server := range found {
			require.Equal(t, c.want, server.dataDir, c.command)
		}
	}
}

// hostWithUnit replaces systemctl with one that knows a single enabled unit.
func hostWithUnit(t *testing.T, unit, command string) Place {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	const systemctl = "#!/bin/sh\nif [ $1 = show ]; then cat \"$0.shown\"; else echo any.service; fi\n"
	shown := "Id=" + unit + "\nUnitFileState=enabled\nWantedBy=multi-user.target\nExecStart=" + execStart(command)[0] + "\n"
	require.NoError(t, os.WriteFile(dir+"/systemctl", []byte(systemctl), 0o700))
	require.NoError(t, os.WriteFile(dir+"/systemctl.shown", []byte(shown), 0o600))
	return Place{}
}

func TestUnitsOnPort(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(dir+"/postgresql.conf", []byte("port = 5433\ninclude 'port.conf'\n"), 0o600))
	require.NoError(t, os.WriteFile(dir+"/port.conf", []byte("port = 5434\n"), 0o600))
	place := hostWithUnit(t, "db.service", "/opt/bin/postgres -D "+dir)
	for port, want := range map[string][]string{"5432": nil, "5433": nil, "5434": {"db.service"}} {
		units, err := place.unitsOnPort(t.Context(), port)
		require.NoError(t, err)
		require.Equal(t, want, units, port)
	}
}

// TestUnitsForDataDirectory verifies that a script with other work is refused instead of suppressed.
func TestUnitsForDataDirectory(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(dir+"/rc.local", []byte("#!/bin/sh\npg_ctl start -D /srv/data\n"), 0o600))
	servicesWith := func(unit, command string) ([]Service, error) {
		return hostWithUnit(t, unit, command).ServicesFor(t.Context(), "/srv/data", "")
	}

	found, err := servicesWith("db.service", "/opt/bin/postgres -D /srv/data/")
	require.NoError(t, err)
	require.Equal(t, []Service{{Unit: "db.service"}}, found)
	found, err = servicesWith("db.service", "/opt/bin/postgres -D /srv/data2")
	require.NoError(t, err)
	require.Empty(t, found)
	_, err = servicesWith("rc-local.service", dir+"/rc.local start")
	require.ErrorContains(t, err, "rc-local.service")
}

func TestUnitWithUnknownDataDirectory(t *testing.T) {
	unclear, err := hostWithUnit(t, "db.service", "/bin/su - postgres -c pg_ctl start -D data").UnclearUnits(t.Context())
	require.NoError(t, err)
	require.Equal(t, []string{"db.service"}, unclear)
	unclear, err = hostWithUnit(t, "db.service", "/bin/su - postgres -c pg_ctl start -D /srv/data").UnclearUnits(t.Context())
	require.NoError(t, err)
	require.Empty(t, unclear)
}

func TestLimitsOfUnit(t *testing.T) {
	t.Parallel()
	limits, others := limitsIn("[Service]\nUser=postgres\nLimitNOFILE=1024\nMemoryMax=1G\nPrivateTmp=yes\n# LimitCORE=0\n" +
		"[Service]\nLimitNOFILE = 65536\nMemoryMax=\nExecStartPost=/bin/true\n")
	require.Equal(t, Limits{"LimitNOFILE": "65536"}, limits)
	require.Equal(t, []string{"ExecStartPost", "PrivateTmp"}, others)

	limits.RequireMount("/srv/my data")
	limits.RequireMount("/srv/my data")
	text, err := limits.DropIn()
	require.NoError(t, err)
	require.Contains(t, text, "[Unit]\nRequiresMountsFor=\"/srv/my data\"\n")
	again, _ := limitsIn(text)
	require.Equal(t, limits, again)
}

func TestLimitsCannotRunPrograms(t *testing.T) {
	t.Parallel()
	for _, limits := range []Limits{{"ExecStartPre": "+/bin/sh"}, {MountsDirective: "/a\n[Service]\nUser=root"}, {MountsDirective: `/a\`}} {
		_, err := limits.DropIn()
		require.Error(t, err, limits)
	}
}

func TestIsRotated(t *testing.T) {
	t.Parallel()
	rules := fstest.MapFS{"postgresql": {Data: []byte("# /srv/*.log\n\"/var/log/postgresql/*.log\"{\n\tweekly\n}\n")}}
	require.True(t, isRotated(rules, "/var/log/postgresql/main.log"))
	require.False(t, isRotated(rules, "/srv/main.log"))

	packaged := os.DirFS("../../../packaging")
	require.True(t, isRotated(packaged, DefaultLog("/var/lib/pgsql/17/data")))
}

func TestNoticeKeepsTheFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	const text = "local all all peer\n"
	require.NoError(t, os.WriteFile(dir+"/managed", []byte(text), 0o400))
	require.NoError(t, os.Symlink("managed", dir+"/link"))
	for range 2 {
		require.NoError(t, Place{}.MarkUnread(dir+"/link", "/data"))
	}
	marked, err := os.ReadFile(dir + "/managed")
	require.NoError(t, err)
	require.Equal(t, 1, strings.Count(string(marked), "/data"))

	require.NoError(t, MarkRead(dir+"/link"))
	restored, err := os.ReadFile(dir + "/managed")
	require.NoError(t, err)
	require.Equal(t, text, string(restored))
	info, err := os.Stat(dir + "/link")
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o400), info.Mode())
}

// TestRewriteStaysInItsDirectory covers a link that appears after root has resolved a path.
func TestRewriteStaysInItsDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	outside := t.TempDir()
	require.NoError(t, os.WriteFile(outside+"/file", []byte("old"), 0o600))
	require.NoError(t, os.Symlink(outside, dir+"/conf.d"))
	require.Error(t, rewriteIn(dir, "conf.d/file", func(string) string { return "new" }))
	text, err := os.ReadFile(outside + "/file")
	require.NoError(t, err)
	require.Equal(t, "old", string(text))
}
