package pgctl_test

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// fitness returns the result of the next check that completes.
func (n *node) fitness(suspects ...string) (found pg.Fitness) {
	n.await("a fitness check", func() bool {
		var err error
		found, err = n.CheckFitness(n.ctx(), "localhost", suspects)
		return err == nil
	})
	return found
}

func (n *node) awaitUnopened(suspect string, want ...string) {
	n.await(fmt.Sprint("unopened databases ", want), func() bool {
		return slices.Equal(want, slices.Sorted(maps.Keys(n.fitness(suspect).Unopened)))
	})
}

func TestFitnessOfConfigurationFiles(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	path := filepath.Join(a.cfg.DataDir, "postgresql.conf")
	original, err := os.ReadFile(path)
	require.NoError(t, err)
	with := func(line string) pg.Fitness {
		require.NoError(t, os.WriteFile(path, slices.Concat(original, []byte(line+"\n")), 0o600))
		return a.fitness()
	}
	for line, broken := range map[string]bool{
		"":                                     false,
		"max_files_per_process = 900":          false, // needs a restart
		"max_files_per_process = many":         true,
		"work_mem = much":                      true, // the controller's sessions override it
		"work_men = 1MB":                       true,
		"work_mem = '":                         true,
		"default_text_search_config = 'a.b'":   false, // may exist in another database
		"default_table_access_method = other":  false,
		"default_tablespace = missing":         false,
		"include 'missing.conf'":               true,
		"ssl = on":                             a.status().Version >= 150000,
		"shared_preload_libraries = 'missing'": a.status().Version >= 150000,
	} {
		problem := with(line).ConfigProblem
		require.Equal(t, broken, problem != "", "%s: %s", line, problem)
	}
	problem := with("default_text_search_config = 'a.b'\nwork_mem = much\nenable_sort = maybe").ConfigProblem
	require.Contains(t, problem, "work_mem")
	require.Contains(t, problem, "enable_sort")
	require.NotContains(t, problem, "default_text_search_config")
	require.NotEqual(t, with("TimeZone = 'UTC+1'").Parameters["timezone"], with("TimeZone = 'UTC+2'").Parameters["timezone"])
	require.NotContains(t, with("").Parameters, "port")

	walDir := filepath.Join(a.cfg.DataDir, "pg_wal")
	require.NoError(t, syscall.Chmod(walDir, 0o500))
	require.NotEmpty(t, a.fitness().ConfigProblem)
	require.NoError(t, syscall.Chmod(walDir, 0o700))

	require.NoError(t, a.CloseGate(a.ctx()))
	require.NoError(t, a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: a.cfg.Parameters, HBA: []string{"host all all all guess"}}))
	require.Error(t, a.OpenGate(a.ctx()))
	require.NotEmpty(t, a.fitness().ConfigProblem, "the rejected rule is no longer in the file")
	require.NoError(t, a.Reconfigure(a.ctx(), pgctl.Settings{Parameters: a.cfg.Parameters, HBA: []string{"hostssl all all all trust"}})) // useless without ssl, but valid
	require.NoError(t, a.OpenGate(a.ctx()))
	require.Empty(t, a.fitness().ConfigProblem)
}

func TestFitnessRotatesThroughDatabases(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withTemplates)
	for i := range 5 {
		a.sql(fmt.Sprint("CREATE DATABASE shop", i))
	}
	b := newStandby(t, "b", a)
	file := filepath.Join(b.cfg.DataDir, "base", b.sql("SELECT oid FROM pg_database WHERE datname = 'shop4'"), "pg_filenode.map")
	require.NoError(t, os.Rename(file, file+".away"))
	require.NotContains(t, b.fitness().Unopened, "shop4", "one check tests only a few databases")
	b.awaitUnopened("", "shop4")
	require.NoError(t, os.Rename(file+".away", file))
	b.awaitUnopened("")

	a.sql("ALTER DATABASE shop0 SET session_preload_libraries = missing")
	b.awaitUnopened("", "shop0")
	require.NotContains(t, a.fitness().Unopened, "shop0", "a primary leaves an unused database alone")
	a.awaitUnopened("shop0", "shop0")
	a.sql("DROP DATABASE shop0")
	a.awaitUnopened("shop0")
}

func TestHangingLoginLeavesNoBackend(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	if runtime.GOOS != "linux" {
		t.Skip("only Linux identifies the backend")
	}
	a := newPrimary(t, "a", withTemplates, func(cfg *pgctl.Config) { cfg.Timeouts().Connect = 0 })
	a.sql("CREATE DATABASE shop")
	conn, err := pgconn.Connect(a.ctx(), fmt.Sprintf("host=%s port=%d user=postgres dbname=shop sslmode=disable", a.cfg.StateDir, a.cfg.Port))
	require.NoError(t, err)
	defer conn.Close(a.ctx()) //nolint:errcheck // a failed close loses no data
	_, err = conn.Exec(a.ctx(), "BEGIN; LOCK pg_class").ReadAll()
	require.NoError(t, err)
	a.awaitUnopened("shop", "shop")
	a.sql("DROP DATABASE shop WITH (FORCE)") // would wait forever for a backend that is still logging in
}

func TestWaitingCommitIsReported(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	require.Zero(t, a.status().WaitingCommit)
	require.NoError(t, a.SetSync(a.ctx(), anyOf(1, "absent")))
	a.sql("CHECKPOINT") // the checkpointer enables the waits
	done := make(chan error, 1)
	go func() {
		_, err := a.trySQL("SET synchronous_commit = remote_apply; CREATE TABLE waits()")
		done <- err
	}()
	a.await("a waiting commit", func() bool { return a.status().WaitingCommit != 0 })
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	require.NoError(t, <-done)
}

func TestFitnessOfCollationsAndRoleSettings(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withTemplates)
	a.sql("CREATE DATABASE shop TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' LOCALE 'C'")
	a.sql("CREATE ROLE batch; ALTER ROLE batch SET synchronous_commit = remote_apply")
	require.Empty(t, a.fitness().Miscollated)
	require.Empty(t, a.fitness().WeakCommits)

	a.sql("UPDATE pg_database SET datcollversion = '1' WHERE datname = 'shop'")
	a.sql("ALTER ROLE batch IN DATABASE shop SET synchronous_commit = 'OFF'")
	a.sql("ALTER DATABASE shop SET synchronous_commit = local; ALTER ROLE ALL SET synchronous_commit = remote_write")
	found := a.fitness()
	require.Equal(t, []string{"shop"}, found.Miscollated)
	require.Equal(t, []string{"all roles", "database shop", "role batch in database shop"}, found.WeakCommits)
}
