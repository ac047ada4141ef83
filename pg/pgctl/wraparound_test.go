package pgctl_test

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	pgclient "github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

func allowPrepared(cfg *pgctl.Config) {
	cfg.Parameters["max_prepared_transactions"], cfg.Parameters["autovacuum_naptime"] = "1", "1s"
}

// newAgedPrimary returns a primary whose transaction IDs or multixact IDs are a few steps from the
// limit. The prepared transaction "forgotten" keeps VACUUM away from table t.
func newAgedPrimary(t *testing.T, multiXacts bool) *node {
	t.Helper()
	const left = 10
	a := newPrimary(t, "a", longTimeouts, allowPrepared)
	a.sql("INSERT INTO t VALUES (1)")
	a.sql("VACUUM FREEZE")
	frozen := atoi(t, a.sql("SELECT datfrozenxid FROM pg_database WHERE datname = 'postgres'"))
	others := strings.Fields(a.sql("SELECT string_agg(datname, ' ') FROM pg_database WHERE datname <> 'postgres'"))
	xidMargin, multiXactMargin := 3_000_000, 3_000_000
	if a.status().Version < 140000 {
		xidMargin, multiXactMargin = 1_000_000, 100
	}
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	run := func(input, program string, args ...string) {
		require.NoError(t, a.RunProgram(a.ctx(), input, program, args...))
	}
	single := func(database, statement string) {
		run(statement+"\n", "postgres", "--single", "-D", a.cfg.DataDir, database)
	}
	segment := func(dir string, number int) {
		require.NoError(t, a.WriteDataFile(filepath.Join(dir, fmt.Sprintf("%04X", number)), make([]byte, 256<<10)))
	}
	for _, database := range others { // so that the database of table t is the oldest
		single(database, "VACUUM FREEZE")
	}
	if multiXacts {
		next := 1 + math.MaxInt32 - multiXactMargin - left
		run("", "pg_resetwal", "-m", strconv.Itoa(next)+",1", "-O", "1", a.cfg.DataDir)
		segment("pg_multixact/offsets", next>>16)
		segment("pg_multixact/offsets", next>>15) // offsets are twice as wide since PostgreSQL 19
	} else {
		next := frozen + math.MaxInt32 - xidMargin - left
		run("", "pg_resetwal", "-x", strconv.Itoa(next), "-u", strconv.Itoa(frozen), a.cfg.DataDir)
		segment("pg_xact", next>>20)
	}
	single("postgres", "BEGIN; LOCK t IN SHARE UPDATE EXCLUSIVE MODE; PREPARE TRANSACTION 'forgotten'")
	a.serve()
	return a
}

func (n *node) serve() {
	n.tb.Helper()
	require.NoError(n.tb, n.StartPrimary(n.ctx(), warrant{}, pg.SyncSetting{}))
	require.NoError(n.tb, n.OpenGate(n.ctx()))
}

// exhaust repeats a statement until PostgreSQL refuses it, and checks that Status predicts exactly that.
func (n *node) exhaust(statement string) {
	n.tb.Helper()
	require.Empty(n.tb, n.status().WritesRefused)
	for n.status().WritesRefused == "" {
		n.sql(statement)
	}
	_, err := n.trySQL(statement)
	require.Equal(n.tb, pgclient.ProgramLimitExceeded, pgclient.SQLState(err), "%v", err)
}

// cure applies the usual remedy and waits until the server accepts writes.
func (n *node) cure() {
	n.tb.Helper()
	n.sql("ROLLBACK PREPARED 'forgotten'")
	n.await("writes are accepted", func() bool { return n.SelfCheck(n.ctx()) == nil && n.status().WritesRefused == "" })
}

func TestTransactionIDWraparound(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newAgedPrimary(t, false)
	require.Greater(t, a.status().XIDAge, 2_000_000_000)
	a.exhaust("SELECT txid_current()")
	require.NoError(t, a.SelfCheck(a.ctx()), "a failover would not help")
	_, err := a.trySQL("SELECT txid_current()")
	require.ErrorContains(t, err, a.status().WritesRefused, "the status must have PostgreSQL's own message")

	// The check still depends on the disk.
	thaw := a.freeze(atoi(t, a.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'")))
	a.await("the self-check fails without a WAL flush", func() bool { return a.SelfCheck(a.ctx()) != nil })
	thaw()
	a.await("the self-check succeeds again", func() bool { return a.SelfCheck(a.ctx()) == nil })
	probe := filepath.Join(a.cfg.DataDir, "base", "pgsql_tmp.pghad")
	require.NoError(t, os.Remove(probe))
	require.NoError(t, os.Mkdir(probe, 0o755))
	require.Error(t, a.SelfCheck(a.ctx()), "the data directory is not writable")
	require.NoError(t, os.Remove(probe))

	// A restart, a clone and a switchover need no transaction ID.
	require.NoError(t, a.Stop(a.ctx(), pg.StopFast))
	a.serve()
	require.NotEmpty(t, a.status().WritesRefused, "the limit must show before the first self-check")
	b := newStandby(t, "b", a, longTimeouts, allowPrepared)
	require.Empty(t, b.status().WritesRefused)
	end, err := a.Yield(a.ctx(), "b")
	require.NoError(t, err)
	a.requireFlushed(end, b)

	a.serve()
	a.cure()
	a.sql("INSERT INTO t VALUES (2)")
}

func TestMultiXactWraparound(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	const lockTwice = "BEGIN; SELECT FROM t FOR SHARE; SAVEPOINT s; SELECT FROM t FOR UPDATE; COMMIT"
	a := newAgedPrimary(t, true)
	require.Greater(t, a.status().MultiXactAge, 2_000_000_000)
	a.exhaust(lockTwice)
	require.NoError(t, a.SelfCheck(a.ctx()), "a failover would not help")
	require.NotEmpty(t, a.status().WritesRefused)
	a.cure()
}

// TestOtherLimitIsNotWraparound verifies that an error fails the self-check if the server's IDs are
// young, even if it has the SQLSTATE of the wraparound limit.
func TestOtherLimitIsNotWraparound(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a")
	a.sql(`ALTER FUNCTION txid_current() RENAME TO former_txid_current; CREATE FUNCTION pg_catalog.txid_current() RETURNS bigint LANGUAGE plpgsql
		AS $$BEGIN RAISE program_limit_exceeded; END$$`)
	require.Equal(t, pgclient.ProgramLimitExceeded, pgclient.SQLState(a.SelfCheck(a.ctx())))
	require.Empty(t, a.status().WritesRefused)
}
