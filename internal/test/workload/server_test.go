package workload_test

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// waitTimeout limits the wait for events that normally occur within seconds.
const waitTimeout = 30 * time.Second

// fixture is a real server and a ledger.
type fixture struct {
	server *testbed.PostgresServer
	target workload.Target
	path   string
	ledger *workload.Ledger
}

func newFixture(t *testing.T, parameters map[string]string) *fixture {
	t.Helper()
	server := testbed.StartPostgres(t, parameters)
	b := &fixture{server: server, path: filepath.Join(t.TempDir(), "ledger")}
	b.target = workload.Target{
		Nodes: []workload.Node{{Name: "a", Host: server.Host(), Port: server.Port()}},
		User:  server.Superuser, Password: server.Password, StatementTimeout: waitTimeout,
	}
	require.NoError(t, workload.CreateTable(b.context(t), b.target))
	require.NoError(t, workload.CreateTable(b.context(t), b.target), "a second call should succeed")
	b.ledger = openLedger(t, b.path)
	return b
}

func (b *fixture) context(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	t.Cleanup(cancel)
	return ctx
}

func (b *fixture) writers(t *testing.T) *workload.Writers {
	t.Helper()
	writers, err := workload.StartWriters(workload.WritersConfig{Target: b.target, Ledger: b.ledger})
	require.NoError(t, err)
	return writers
}

// acknowledged waits for the given number of additional acknowledged writes.
func (b *fixture) acknowledged(t *testing.T, more int) {
	t.Helper()
	want := b.ledger.Counts().Acknowledged + more
	require.Eventually(t, func() bool { return b.ledger.Counts().Acknowledged >= want }, waitTimeout, 5*time.Millisecond)
}

func (b *fixture) check(t *testing.T) workload.Report {
	t.Helper()
	report, err := workload.Check(b.context(t), workload.CheckConfig{Ledger: b.path, Target: b.target})
	require.NoError(t, err)
	return report
}

func TestWritersThroughACrash(t *testing.T) {
	t.Parallel()
	b := newFixture(t, nil)
	writers := b.writers(t)
	readers, err := workload.StartReaders(workload.ReadersConfig{Target: b.target, Run: b.ledger.Run()})
	require.NoError(t, err)
	pinned, err := workload.StartPinnedWriters(workload.PinnedConfig{Target: b.target, Ledger: b.ledger})
	require.NoError(t, err)
	b.acknowledged(t, 100)
	fault := b.ledger.Now()
	require.NoError(t, b.server.Kill())
	// PostgreSQL can recover in less than GapFloor, so keep it down until the gap counts as an outage.
	require.Eventually(t, func() bool { return writers.Gaps().Open(b.ledger.Now()) > 0 }, waitTimeout, time.Millisecond)
	require.False(t, writers.Resumed(fault))
	require.NoError(t, b.server.Start(b.context(t)))
	require.Eventually(t, func() bool { return writers.Resumed(fault) }, waitTimeout, time.Millisecond)
	b.acknowledged(t, 100)
	require.NoError(t, writers.Stop())
	require.NoError(t, pinned.Stop())
	readers.Stop()
	b.target.ConnectTimeout = waitTimeout // Look does not retry
	looker, err := workload.NewLooker(b.target)
	require.NoError(t, err)
	defer looker.Close()
	primary, err := workload.HealthyPrimary(looker.Look(b.context(t)))
	require.NoError(t, err, "a single primary should count as healthy")
	require.EqualValues(t, 1, primary.Timeline)
	require.Positive(t, primary.LSN)

	outage := writers.Gaps().Longest(fault)
	require.Less(t, outage.From, outage.To)
	require.Positive(t, readers.Counts()[0].Read)
	require.Zero(t, b.ledger.Counts().Open, "Stop should wait for the last outcome")

	report := b.check(t)
	require.Equal(t, workload.VerdictOK, report.Verdict())
	require.Equal(t, "a", report.Primary)
	require.GreaterOrEqual(t, report.Acknowledged, 200)
	require.Equal(t, b.ledger.Counts().Acknowledged, report.Acknowledged)
}

func TestCheckFindsLostRows(t *testing.T) {
	t.Parallel()
	b := newFixture(t, nil)
	writers := b.writers(t)
	b.acknowledged(t, 50)
	require.NoError(t, writers.Stop())
	lost, err := workload.Lose(b.context(t), b.target, b.path, 3)
	require.NoError(t, err)
	report := b.check(t)
	require.Equal(t, workload.VerdictLost, report.Verdict())
	require.Equal(t, lost, report.LostIDs())

	_, err = workload.Lose(b.context(t), b.target, b.path, 1_000_000)
	require.ErrorContains(t, err, "are acknowledged")
}

// TestCheckFindsASecondWriter verifies that Check detects a writable copy of the server from the
// acknowledgments of its pinned writer.
func TestCheckFindsASecondWriter(t *testing.T) {
	t.Parallel()
	b := newFixture(t, nil)
	writers := b.writers(t)
	b.acknowledged(t, 50)
	twin, err := testbed.NewPostgres(testbed.PostgresConfig{Dir: testbed.Dir(t)})
	require.NoError(t, err)
	require.NoError(t, twin.CopyFrom(b.context(t), b.server.Host(), b.server.Port(), b.server.Superuser, b.server.Password))
	t.Cleanup(func() { require.NoError(t, twin.Kill()) })
	require.NoError(t, twin.Start(b.context(t)))

	node := workload.Node{Name: "twin", Host: twin.Host(), Port: twin.Port()}
	pinnedTarget := b.target
	pinnedTarget.Nodes = []workload.Node{node}
	pinned, err := workload.StartPinnedWriters(workload.PinnedConfig{Target: pinnedTarget, Ledger: b.ledger, Every: 5 * time.Millisecond})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		_, entries, err := workload.ReadLedger(b.path)
		return err == nil && slices.ContainsFunc(entries, func(e workload.Entry) bool { return e.Node == "twin" && e.Outcome == workload.Acknowledged })
	}, waitTimeout, 10*time.Millisecond)
	b.acknowledged(t, 50) // the primary keeps accepting writes
	require.NoError(t, pinned.Stop())
	require.NoError(t, writers.Stop())

	report, err := workload.Check(b.context(t), workload.CheckConfig{Ledger: b.path, Target: b.target, Primary: "a"})
	require.NoError(t, err)
	require.Equal(t, workload.VerdictTwoWriters, report.Verdict())
	for _, conflict := range report.Conflicts {
		require.Equal(t, "twin", conflict.Entry.Node, conflict.String())
	}
}

// newBlockedFixture returns a fixture whose writers wait for a standby that does not exist, and a
// session whose commits do not wait.
//
// The standby is required from startup, because a reload takes effect only when the checkpointer
// has processed it, and commits are acknowledged until then.
func newBlockedFixture(t *testing.T) (*fixture, *pgx.Conn) {
	t.Helper()
	b := newFixture(t, map[string]string{"synchronous_standby_names": "nobody", "synchronous_commit": "local"})
	admin := sqlSession(t, b.server)
	exec(t, admin, `ALTER ROLE ALL SET synchronous_commit = on`)
	return b, admin
}

// TestAHungCommitIsUnknown covers a commit that waits for a missing standby until the client times
// out. The client must not send a cancel request, which would make the commit succeed.
func TestAHungCommitIsUnknown(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b, admin := newBlockedFixture(t)
	b.target.StatementTimeout = 200 * time.Millisecond
	writers := b.writers(t)
	// There are four writers, so at least four of these sessions have been abandoned.
	require.Eventually(t, func() bool {
		return exec(t, admin, `SELECT count(*) >= 8 FROM pg_stat_activity WHERE wait_event = 'SyncRep'`) == "t"
	}, waitTimeout, 5*time.Millisecond)
	require.NoError(t, writers.Stop())
	require.GreaterOrEqual(t, b.ledger.Counts().Unknown, 8)
	require.Zero(t, b.ledger.Counts().Acknowledged)

	// Termination is asynchronous, so the log is complete only when the sessions have exited.
	require.Eventually(t, func() bool {
		return exec(t, admin, `SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE application_name LIKE 'writer-%'`) == "0"
	}, waitTimeout, 5*time.Millisecond)
	log, err := os.ReadFile(b.server.LogFile())
	require.NoError(t, err)
	require.Contains(t, string(log), "due to administrator command")
	require.NotContains(t, string(log), "due to user request", "no cancel request should be sent")
	require.Equal(t, workload.VerdictOK, b.check(t).Verdict(), "rows with an unknown outcome may or may not exist")
}

// TestInterruptedWaitIsUnknown verifies that a commit has an unknown outcome if another session
// interrupts its wait for a standby. PostgreSQL reports a canceled wait as success with a warning.
func TestInterruptedWaitIsUnknown(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for function, warned := range map[string]bool{"pg_cancel_backend": true, "pg_terminate_backend": false} {
		t.Run(function, func(t *testing.T) {
			t.Parallel()
			b, admin := newBlockedFixture(t)
			interrupt := `SELECT ` + function + `(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`
			b.target.StatementTimeout = 2 * waitTimeout // so that no outcome results from a timeout
			writers := b.writers(t)
			require.Eventually(t, func() bool {
				exec(t, admin, interrupt)
				return b.ledger.Counts().Unknown >= 4
			}, waitTimeout, 5*time.Millisecond)
			stopped := make(chan error, 1)
			go func() { stopped <- writers.Stop() }()
			require.Eventually(t, func() bool {
				exec(t, admin, interrupt)
				return len(stopped) > 0
			}, waitTimeout, 5*time.Millisecond)
			require.NoError(t, <-stopped)
			_, entries, err := workload.ReadLedger(b.path)
			require.NoError(t, err)
			require.NotEmpty(t, entries)
			for _, entry := range entries {
				require.Equal(t, workload.Unknown, entry.Outcome, entry.Reason)
				require.Equal(t, warned, strings.Contains(entry.Reason, "warned"), entry.Reason)
			}
		})
	}
}

func TestCheckWithoutAPrimary(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	b := newFixture(t, nil)
	require.NoError(t, b.server.Stop())
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	for _, primary := range []string{"", "a"} {
		_, err := workload.Check(ctx, workload.CheckConfig{Ledger: b.path, Target: b.target, Primary: primary})
		require.ErrorIs(t, err, workload.ErrNoPrimary)
	}
}

func TestInvalidConfig(t *testing.T) {
	t.Parallel()
	ledger := openLedger(t, filepath.Join(t.TempDir(), "ledger"))
	none := workload.Target{}
	twice := workload.Target{Nodes: []workload.Node{{Name: "a"}, {Name: "a"}}}
	_, err := workload.StartWriters(workload.WritersConfig{Target: none, Ledger: ledger})
	require.ErrorContains(t, err, "no nodes")
	_, err = workload.StartPinnedWriters(workload.PinnedConfig{Target: twice, Ledger: ledger})
	require.ErrorContains(t, err, "used twice")
	_, err = workload.StartReaders(workload.ReadersConfig{Target: workload.Target{Nodes: twice.Nodes[:1]}})
	require.ErrorContains(t, err, "Run is required")
}
