package pgctl_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// newPublisher returns a server that publishes the table t.
func newPublisher(t *testing.T) *node {
	t.Helper()
	publisher := newPrimary(t, "p", withLogical, func(cfg *pgctl.Config) {
		cfg.Parameters["max_prepared_transactions"] = "5"
		cfg.Parameters["logical_decoding_work_mem"] = "64kB"
	})
	publisher.sql("CREATE PUBLICATION p FOR TABLE t")
	return publisher
}

// subscribe creates the subscription s, and waits until its worker is streaming.
func (n *node) subscribe(publisher *node, options string) {
	n.tb.Helper()
	n.sql(fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION 'host=%s port=%d user=postgres dbname=postgres' PUBLICATION p WITH (copy_data = off%s)",
		publisher.cfg.StateDir, publisher.cfg.Port, options))
	n.await("the subscription to stream", func() bool {
		twoPhasePending := n.sql("SELECT to_jsonb(s) ->> 'subtwophasestate' = 'p' FROM pg_subscription s") == "t"
		return !twoPhasePending && publisher.sql("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == "1"
	})
}

// awaitWaitingWorker waits until a worker that matches a condition is waiting for standbys.
func (n *node) awaitWaitingWorker(condition string) {
	n.tb.Helper()
	n.await("a worker to wait for standbys", func() bool {
		return n.sql("SELECT count(*) FROM pg_stat_activity WHERE backend_type LIKE 'logical%worker' AND wait_event = 'SyncRep' AND "+condition) != "0"
	})
}

// TestSubscriptionWaitsWithoutTheModule verifies that the controller changes a subscription that is
// already running, and only one that has PostgreSQL's default.
func TestSubscriptionWaitsWithoutTheModule(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	publisher := newPublisher(t)
	a := newPrimary(t, "a", func(cfg *pgctl.Config) { cfg.CommitModule = []string{"/nonexistent/pghad_hold.so"} })
	a.sql("CREATE SUBSCRIPTION chosen CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = false, synchronous_commit = local)")
	a.sql(fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION 'host=%s port=%d user=postgres dbname=postgres' PUBLICATION p", publisher.cfg.StateDir, publisher.cfg.Port))
	a.await("the initial copy", func() bool { return a.sql("SELECT srsubstate FROM pg_subscription_rel") == "r" })
	a.await("the subscription to change", func() bool { return a.status().Logical.Subscriptions[1].Waits })
	require.Equal(t, "local", a.sql("SELECT subsynccommit FROM pg_subscription WHERE subname = 'chosen'"))
	a.requireSync("absent")
	publisher.sql("INSERT INTO t VALUES (1)")
	a.awaitWaitingWorker("true")
}

// TestCommitModuleMakesSubscriptionsWait covers each kind of worker and of commit.
func TestCommitModuleMakesSubscriptionsWait(t *testing.T) {
	t.Parallel()
	const insert = "INSERT INTO t VALUES (1)"
	const prepare = "BEGIN; " + insert + "; PREPARE TRANSACTION 'x'"
	for name, c := range map[string]struct {
		version                  int
		options, earlier, change string
		worker                   string
	}{
		"commit":          {0, "", "", insert, "true"},
		"prepare":         {150000, ", two_phase", "", prepare, "true"},
		"commit prepared": {150000, ", two_phase", prepare, "COMMIT PREPARED 'x'", "true"},
		"parallel":        {160000, ", streaming = parallel", "", "INSERT INTO t SELECT generate_series(1, 5000)", "backend_type LIKE '%parallel%'"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if c.version > 0 {
				prove.OnlyExhaustive(t)
			}
			a := newPrimary(t, "a", withModule(t))
			if a.status().Version < c.version {
				t.Skip("this version of PostgreSQL lacks the option")
			}
			publisher := newPublisher(t)
			a.subscribe(publisher, c.options)
			if c.earlier != "" {
				publisher.sql(c.earlier)
				a.await("the prepared transaction", func() bool { return a.sql("SELECT gid FROM pg_prepared_xacts") != "" })
			}
			require.Equal(t, []pg.Subscription{{Name: "s", Database: "postgres", Waits: true}}, a.status().Logical.Subscriptions)
			a.sql("ALTER SUBSCRIPTION s SET (synchronous_commit = off)") // makes the worker assign the parameter again
			a.requireSync("absent")
			publisher.sql(c.change)
			a.awaitWaitingWorker(c.worker)
			require.Equal(t, "0", a.sql("SELECT count(*) FROM t"))
			require.Equal(t, "off", a.sql("SELECT subsynccommit FROM pg_subscription"))
		})
	}
}

// TestCommitModuleMakesTableCopiesWait blocks the copy of a table until the standby is missing.
func TestCommitModuleMakesTableCopiesWait(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t))
	publisher := newPublisher(t)
	publisher.sql("INSERT INTO t VALUES (1)")
	a.sql(`CREATE FUNCTION block() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NEW; END $$;
CREATE TRIGGER block BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION block(); ALTER TABLE t ENABLE ALWAYS TRIGGER block`)
	blocker, err := a.startWaiter("SELECT pg_advisory_lock(1)")
	require.NoError(t, err)
	require.NoError(t, <-blocker.result)
	a.sql(fmt.Sprintf("CREATE SUBSCRIPTION s CONNECTION 'host=%s port=%d user=postgres dbname=postgres' PUBLICATION p", publisher.cfg.StateDir, publisher.cfg.Port))
	a.await("the copy", func() bool {
		return a.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'") == "1"
	})
	a.requireSync("absent")
	require.NoError(t, blocker.conn.Close(a.ctx()))
	a.awaitWaitingWorker("pid IN (SELECT pid FROM pg_stat_subscription WHERE relid IS NOT NULL)")
	require.Equal(t, "0", a.sql("SELECT count(*) FROM t"))
}

// TestCommitModuleDelaysWorkersAfterACrash verifies that a new worker does not confirm a commit that
// was still waiting for standbys when the server crashed, and that it does not delay a shutdown.
func TestCommitModuleDelaysWorkersAfterACrash(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	a := newPrimary(t, "a", withModule(t), func(cfg *pgctl.Config) { cfg.Parameters["log_checkpoints"] = "on" })
	publisher := newPublisher(t)
	a.subscribe(publisher, ", synchronous_commit = on")
	a.requireSync("absent")
	sync := a.status().Sync
	publisher.sql("INSERT INTO t VALUES (1)")
	end := publisher.sql("SELECT pg_current_wal_lsn()")
	confirmed := func() bool {
		return publisher.sql("SELECT confirmed_flush_lsn >= '"+end+"' FROM pg_replication_slots") == "t"
	}
	a.awaitWaitingWorker("true")
	for _, mode := range []pg.StopMode{pg.StopImmediate, pg.StopFast} {
		require.NoError(t, a.Stop(a.ctx(), mode))
		require.NoError(t, a.StartPrimary(a.ctx(), warrant{}, sync))
		a.awaitWaitingWorker("true")
		require.False(t, confirmed())
	}
	require.Contains(t, a.log(), "checkpoint starting: shutdown")
	require.NoError(t, a.SetSync(a.ctx(), pg.SyncSetting{}))
	a.await("the confirmation", confirmed)
}
