package pgctl_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// copySite is a directory in which the server's user works with a copy of a node's data.
type copySite struct {
	node *node
	dir  string
	copy string
	port string
}

func newCopySite(t *testing.T, n *node) *copySite {
	t.Helper()
	account, err := testbed.ServerAccount()
	require.NoError(t, err)
	dir := filepath.Join(filepath.Dir(n.cfg.DataDir), "site")
	require.NoError(t, account.MakeDir(dir))
	s := &copySite{node: n, dir: dir, copy: dir + "/copy", port: strconv.Itoa(freePort(t))}
	t.Cleanup(func() { _, _ = s.try(`pg_ctl stop -m immediate -D "$copy"`) }) // It has usually stopped.
	return s
}

// try runs a script with the node's directory in $data and the copy's in $copy.
func (s *copySite) try(script string) (string, error) {
	account, err := testbed.ServerAccount()
	require.NoError(s.node.tb, err)
	variables := fmt.Sprintf("export PATH=%s:/usr/bin:/bin PGUSER=postgres; data=%s copy=%s\n", s.node.cfg.BinDir, s.node.cfg.DataDir, s.copy)
	cmd := account.Command("sh", "-ec", variables+script)
	cmd.Dir = s.dir
	output, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(output)), err
}

func (s *copySite) run(script string) string {
	s.node.tb.Helper()
	output, err := s.try(script)
	if err != nil {
		log, _ := os.ReadFile(s.copy + "/inspect.log") // The server may not have started.
		require.NoError(s.node.tb, err, "%s\n%s\n%s", script, output, log)
	}
	return output
}

func (s *copySite) sql(query string) string {
	s.node.tb.Helper()
	return s.run(fmt.Sprintf("psql -XAt -h %s -p %s -c %q", s.dir, s.port, query))
}

// nameLocations adds the lines that earlier releases wrote to the pghad.conf of a directory.
func (s *copySite) nameLocations(dir string) {
	s.run(`printf "data_directory = '%s'\nhba_file = '%s/pg_hba.conf'\nident_file = '%s/pg_ident.conf'\n" $data $data $data >>` + dir + "/pghad.conf")
}

// TestCopyIsIndependent verifies that a plain copy runs on its own files and archives nothing, even if
// the user has set data_directory and the primary on the same host may archive.
func TestCopyIsIndependent(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command)
	site := newCopySite(t, a)
	a.append("postgresql.conf", "data_directory = '"+a.cfg.DataDir+"'\n")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.Empty(t, a.status().Pending)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	site.run(`cp -a "$data" "$copy"`)
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, a.OpenGate(a.ctx()))
	require.NotContains(t, site.run(`cat "$copy/postmaster.opts"`), a.cfg.DataDir, "pg_ctl restart repeats these options")

	site.run(`touch "$copy/standby.signal"; pg_ctl start -D "$copy" -l "$copy/inspect.log" -o "-p ` + site.port + ` -k $PWD"; pg_ctl promote -D "$copy"`)
	require.Equal(t, "3", site.sql("SELECT count(*) FROM pg_settings WHERE name IN ('data_directory', 'hba_file', 'ident_file') AND setting LIKE '"+site.copy+"%'"))
	a.await("the copy's archive command is denied", func() bool {
		require.NotContains(t, place.files(t), "00000002.history")
		return strings.Contains(site.run(`cat "$copy/inspect.log"`), "exit code 130")
	})
	place.awaitArchived(a, a.switchSegment())
}

// TestArchiveThroughALink verifies that the archive command recognizes a data directory whose path
// contains a symbolic link.
func TestArchiveThroughALink(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	place := newArchive(t)
	a := newPrimary(t, "a", place.command, func(cfg *pgctl.Config) {
		link := filepath.Join(filepath.Dir(cfg.DataDir), "link")
		require.NoError(t, os.Symlink(".", link))
		cfg.DataDir = filepath.Join(link, "data")
	})
	place.awaitArchived(a, a.switchSegment())
}

// TestLocationsOfARunningServer verifies that a server that was started with the locations in pghad.conf,
// as by an earlier release, needs no restart when they disappear, and that the user's files cannot
// replace the managed access rules.
func TestLocationsOfARunningServer(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	site := newCopySite(t, a)
	restart := func(options string) {
		require.NoError(t, a.Close())
		site.run(`pg_ctl stop -D "$data"; pg_ctl start -D "$data" -l log -o "` + options + `"`)
		a.open()
	}
	site.nameLocations("$data")
	restart("")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.NotContains(t, a.read("pghad.conf"), a.cfg.DataDir)
	require.Empty(t, a.status().Pending)

	site.run(`cp "$data/pg_hba.conf" other; echo "hba_file = '$PWD/other'" >"$data/more.conf"`)
	a.append("postgresql.conf", "include 'more.conf'\n")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.Empty(t, a.status().Pending)
	restart("")
	require.Equal(t, a.cfg.DataDir+"/pg_hba.conf", a.sql("SHOW hba_file"))

	a.cfg.Timeouts().Reload = time.Second
	restart("-c hba_file=$PWD/other")
	require.Error(t, a.SetSync(a.ctx(), pg.SyncSetting{}), "the controller could not close client access")
}

// TestCopyOfAService verifies that the managed access rules override those of a service with its own
// configuration directory, as on Debian, and that a copy still runs on its own data.
func TestCopyOfAService(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newNode(t, "a", byCommands(t), func(cfg *pgctl.Config) {
		cfg.Commands.Start[2] += " -o --config_file=" + filepath.Dir(cfg.DataDir) + "/site/service.conf"
	})
	a.initialize()
	site := newCopySite(t, a)
	site.run(`printf "data_directory = '%s/'\nhba_file = '/none'\ninclude '%s/postgresql.conf'\n" $data $data >service.conf`)
	require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(t, a.OpenGate(a.ctx()))
	require.Empty(t, a.status().Pending)
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	require.Equal(t, site.copy, site.run(`cp -a "$data" "$copy"; postgres -D "$copy" -C data_directory`))
}

// TestReadingRetainedData starts retained data as a standby, and then takes the data back.
func TestReadingRetainedData(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for _, earlier := range []bool{false, true} {
		t.Run(fmt.Sprintf("earlier release=%t", earlier), func(t *testing.T) {
			t.Parallel()
			a := newPrimary(t, "a")
			site := newCopySite(t, a)
			a.sql("INSERT INTO t VALUES (4711)")
			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			site.nameLocations("$data")
			settings := a.read("pghad.conf")
			keeper, err := former.New(former.Config{DataDir: a.cfg.DataDir, StateDir: a.cfg.StateDir, Logger: a.cfg.Logger})
			require.NoError(t, err)
			require.NoError(t, keeper.SetAside(former.Data{}))
			site.copy = a.cfg.DataDir + ".former-0"
			require.Equal(t, site.copy, site.run(`postgres -D "$copy" -C data_directory`))
			if earlier {
				require.NoError(t, os.WriteFile(site.copy+"/pghad.conf", []byte(settings), 0o600))
			}

			site.run(`touch "$copy/standby.signal"; pg_ctl start -D "$copy" -l "$copy/inspect.log" -o "-p ` + site.port +
				` -k $PWD -c data_directory=$copy -c hba_file=$copy/pg_hba.conf -c ident_file=$copy/pg_ident.conf"`)
			require.Equal(t, "4711", site.sql("SELECT i FROM t"))
			site.run(`pg_ctl stop -D "$copy"`)

			require.NoError(t, keeper.TakeBack(0))
			require.Equal(t, settings, a.read("pghad.conf"))
			require.NoError(t, a.StartStandby(a.ctx(), pg.Upstream{}))
			require.Equal(t, "4711", a.sql("SELECT i FROM t"))

			require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
			require.NoError(t, keeper.SetAside(former.Data{}))
			require.NoError(t, keeper.MarkShared(0))
			_, err = site.try(`postgres -D "$copy" -c data_directory="$copy" -C port`)
			require.Error(t, err, "data that shares its files must not start")
		})
	}
}
