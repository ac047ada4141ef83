package warm

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg"
)

// primaryWarmer returns the Warmer of a primary, whose setting follows on.
func primaryWarmer(server client.Server, on *bool, log *strings.Builder) *Warmer {
	return &Warmer{
		Server: server,
		Status: func() ha.NodeStatus {
			return ha.NodeStatus{Term: 1, Server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary, GateOpen: true}}
		},
		Settings: func() (bool, bool) { return *on, false },
		Logger:   slog.New(slog.NewTextHandler(log, nil)),
	}
}

func TestWarmingLeavesDatabasesAsTheyWere(t *testing.T) {
	t.Parallel()
	s, server, query := startServer(t)
	query("CREATE ROLE shop")
	query("CREATE DATABASE shop OWNER shop")
	inShop := func(sql string) [][]string {
		rows, err := server.Query(t.Context(), "shop", sql)
		require.NoError(t, err)
		return rows
	}
	query(`CREATE ROLE "odd, name"; ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO shop, "odd, name" WITH GRANT OPTION`)
	inShop(`CREATE TABLE item AS SELECT 1 AS id;
ALTER DEFAULT PRIVILEGES GRANT EXECUTE ON FUNCTIONS TO shop;
CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS $$BEGIN RAISE 'no DDL'; END$$;
CREATE EVENT TRIGGER refuse ON ddl_command_start EXECUTE FUNCTION refuse()`)
	dump := func() string {
		cmd := exec.CommandContext(t.Context(), filepath.Join(testbed.NeedPostgres(t), "pg_dumpall"), "-d", "postgres://"+s.Address())
		cmd.Env = append(cmd.Environ(), "PGUSER="+s.Superuser, "PGPASSWORD="+s.Password)
		text, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", text)
		return regexp.MustCompile(`(?m)^\\(un)?restrict .*`).ReplaceAllString(string(text), "") // a random key
	}
	const functions = "SELECT proname, has_function_privilege('shop', oid, 'EXECUTE') FROM pg_proc WHERE proname LIKE 'pghad%'"
	before := dump()
	var log strings.Builder
	on := false
	w := primaryWarmer(server, &on, &log)
	w.cleanUpIfDue(t.Context())

	for range 2 { // The cached list must not keep the second round from creating the functions.
		on = true
		_, err := w.Buffers(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, [][]string{{"pghad_buffers", "f"}}, query(functions))
		require.Equal(t, [][]string{{"pghad_prewarm", "f"}}, inShop(functions))
		require.Equal(t, before, dump())

		on = false
		w.cleanUpIfDue(t.Context())
		require.Empty(t, query(functions))
		require.Empty(t, inShop(functions))
	}
	require.Empty(t, log.String())
}

func TestCleanupResumesAfterAFailure(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	_, server, query := startServer(t)
	require.NoError(t, listFunction.create(t.Context(), server, ""))
	require.NoError(t, loadFunction.create(t.Context(), server, "template1"))
	var log strings.Builder
	failing := func(ctx context.Context, database string) (*pgconn.PgConn, error) {
		if database == "template1" {
			return nil, errors.New("too many connections")
		}
		return server(ctx, database)
	}
	primaryWarmer(failing, new(false), &log).cleanUpIfDue(t.Context())
	require.Len(t, query(listFunction.existsQuery()), 1, "the next primary needs the record")

	primaryWarmer(server, new(false), &log).cleanUpIfDue(t.Context())
	found, err := server.Query(t.Context(), "template1", loadFunction.existsQuery())
	require.NoError(t, err)
	require.Empty(t, found)
	require.Empty(t, query(listFunction.existsQuery()))
}

func TestFormerExtensionsAreReportedButKept(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	_, server, query := startServer(t)
	query("CREATE SCHEMA pghad_warm; CREATE EXTENSION pg_buffercache SCHEMA pghad_warm; CREATE EXTENSION pg_prewarm SCHEMA pg_catalog")
	var log strings.Builder
	w := primaryWarmer(server, new(false), &log)
	w.cleanUpIfDue(t.Context())
	w.cleanUpIfDue(t.Context())
	commands := regexp.MustCompile(`command="(.*)"`).FindAllStringSubmatch(log.String(), -1)
	require.Len(t, commands, 1)

	const extensions = "SELECT FROM pg_extension WHERE extname <> 'plpgsql'"
	require.Len(t, query(extensions), 2)
	query(commands[0][1])
	require.Empty(t, query(extensions+" UNION ALL "+formerSchemaQuery))
}

func TestBuffersIsRefusedWhileOff(t *testing.T) {
	t.Parallel()
	_, err := primaryWarmer(nil, new(false), new(strings.Builder)).Buffers(t.Context(), 0)
	var refusal *httpcommand.Error
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, http.StatusPreconditionFailed, refusal.Status)
}

func TestListNeedsNoTemporaryFiles(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const size, blocks = 256 << 20, 256 << 20 / 8192
	server := sessionsOf(testbed.StartPostgres(t, map[string]string{"shared_buffers": "256MB", "temp_file_limit": "0"}))
	require.NoError(t, listFunction.create(t.Context(), server, ""))
	require.NoError(t, loadFunction.create(t.Context(), server, ""))
	rows, err := server.Query(t.Context(), "", "CREATE TABLE item (id int); SELECT current_setting('data_directory'), pg_relation_filepath('item')")
	require.NoError(t, err)
	require.NoError(t, os.Truncate(filepath.Join(rows[0]...), size)) // Zeroed blocks are valid.
	_, err = server.Query(t.Context(), "", fmt.Sprintf(loadQuery, loadFunction.name, "item", "main", 0, blocks-1))
	require.NoError(t, err)

	chunks, err := listBuffers(t.Context(), server)
	require.NoError(t, err)
	require.Greater(t, count(chunks), blocks*9/10)
}

func TestIntervalGrowsWithTheBuffers(t *testing.T) {
	t.Parallel()
	const gigabyte = 1 << 30 / 8192
	require.Equal(t, time.Minute, intervalFor(gigabyte))
	require.InDelta(t, 8, intervalFor(64*gigabyte).Minutes(), 0.01)
}
