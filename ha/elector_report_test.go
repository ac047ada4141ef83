package ha_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// streamer is a voter that can stream from another voter.
type streamer struct {
	*voter
	up pg.Upstream
}

func (s *streamer) Status(context.Context) (pg.Status, error) {
	return pg.Status{
		Health: pg.HealthAlive, Role: pg.RoleStandby, Timeline: s.position.Timeline, ReceivedValid: true,
		Received: s.position.LSN, Upstream: s.up.Name,
	}, nil
}

func (s *streamer) Follow(_ context.Context, up pg.Upstream) error {
	s.up, s.fenced = up, false
	return nil
}

// withElector replaces a node's Elector with one that has a modified configuration.
func (b *bench) withElector(name string, change func(*ha.ElectorConfig)) {
	b.t.Helper()
	cfg := ha.ElectorConfig{
		Store: b.store, Keys: b.keys, Postgres: b.voters[name], Memory: b.memories[name], Name: name,
	}
	locker, err := lock.NewLocker(lock.LockerConfig{Store: b.store})
	require.NoError(b.t, err)
	b.lockers = append(b.lockers, locker)
	cfg.Locker = locker
	change(&cfg)
	b.electors[name], err = ha.NewElector(cfg)
	require.NoError(b.t, err)
}

// TestLaggingCandidateCatchesUp covers an election in which b is the most advanced node but may not
// win. Node c streams the missing WAL from b, is isolated again, votes again and wins, and the
// report records all of that.
func TestLaggingCandidateCatchesUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000148, "c": 0x50000D8})
		defer b.close()
		c := &streamer{voter: b.voters["c"]}
		var reportedWait []ha.ElectionInfo
		b.withElector("b", func(cfg *ha.ElectorConfig) { cfg.NoFailover = true })
		b.withElector("c", func(cfg *ha.ElectorConfig) {
			cfg.Postgres = c
			cfg.Events.Election = func(info ha.ElectionInfo) { reportedWait = append(reportedWait, info) }
		})
		b.electors["c"].SetUpstream(func(node string) pg.Upstream { return pg.Upstream{Host: node, Port: 5432, Name: "c.1"} })
		winner, _ := b.play("b", "c")
		require.Empty(t, winner)
		require.Equal(t, "b", c.up.Host)
		require.False(t, c.fenced)
		out, err := b.step("b")
		require.NoError(t, err)
		require.Equal(t, election.CodeCatchingUp, out.Plan.Code)

		c.position.LSN = 0x5000148 // the WAL has arrived
		winner, office := b.play("c", "b")
		require.Equal(t, "c", winner)
		require.NotNil(t, office)
		require.True(t, c.fenced, "c must be isolated again before its second vote")
		term, ok := b.records().History.Value.Find(8)
		require.True(t, ok)
		require.Equal(t, stored.CauseFailover, term.Cause)
		require.Equal(t, []record.Ballot{
			{Member: members("a")[0], Verdict: "missing"},
			{Member: members("b")[0], Position: pg.Position{Timeline: 3, LSN: 0x5000148}, Verdict: "nofailover"},
			{Member: members("c")[0], Position: pg.Position{Timeline: 3, LSN: 0x5000148}, Verdict: "chosen"},
		}, term.Report.Ballots)
		require.Equal(t, "no-leader", term.Report.Cause)
		require.Equal(t, "most-advanced", term.Report.Choice)
		require.Equal(t, 2, term.Report.Needed)
		last := reportedWait[len(reportedWait)-1]
		require.Equal(t, "taken", last.Step)
		require.Equal(t, term.Report, last.Report)
	})
}

// TestCatchUpTimesOut verifies that a new election starts after the deadline plus one TTL if the
// candidate cannot catch up.
func TestCatchUpTimesOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000148, "c": 0x50000D8})
		defer b.close()
		b.withElector("b", func(cfg *ha.ElectorConfig) { cfg.NoFailover = true })
		for range 4 {
			_, _ = b.step("b")
			_, _ = b.step("c")
		}
		_, err := b.step("c")
		require.ErrorContains(t, err, "cannot stream from another standby")
		time.Sleep(21 * time.Second)
		out, err := b.step("b")
		require.NoError(t, err)
		require.Equal(t, election.Open, out.Plan.Action)
		require.Equal(t, election.CodeNotCaughtUp, out.Plan.Code)
		require.Equal(t, "not-caught-up", b.records().Failover.Value.Cause)
	})
}

// failedOver returns a cluster whose last failover happened at the given time.
func failedOver(t *testing.T, at string) *bench {
	b := newBench(t, recordedABC(), map[string]pg.LSN{"a": 0x5000000, "b": 0x5000000, "c": 0x5000000})
	b.write(b.keys.History(), stored.History{{ID: 7, Primary: "a", Timeline: 3, Parent: 2, SwitchAt: 0x4000000, At: at, Cause: stored.CauseFailover}})
	return b
}

func TestAutomaticFailoversKeepAnInterval(t *testing.T) {
	t.Parallel()
	wait := func(t *testing.T, at func(time.Time) time.Time, wait time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			b := failedOver(t, at(time.Now()).UTC().Format(time.RFC3339))
			defer b.close()
			b.withElector("b", func(cfg *ha.ElectorConfig) { cfg.MinInterval = time.Minute })
			out, err := b.step("b")
			require.NoError(t, err)
			require.Equal(t, election.CodeMinInterval, out.Plan.Code, out.Plan)
			time.Sleep(wait - 2*time.Second)
			out, err = b.step("b")
			require.NoError(t, err)
			require.Equal(t, election.CodeMinInterval, out.Plan.Code)
			time.Sleep(4 * time.Second)
			out, err = b.step("b")
			require.NoError(t, err)
			require.Equal(t, election.Open, out.Plan.Action, out.Plan)
		})
	}
	for name, c := range map[string]struct {
		at   func(time.Time) time.Time
		wait time.Duration
	}{
		"just now":                      {func(now time.Time) time.Time { return now }, time.Minute},
		"half the interval ago":         {func(now time.Time) time.Time { return now.Add(-30 * time.Second) }, 30 * time.Second},
		"winner's clock far ahead":      {func(now time.Time) time.Time { return now.AddDate(7, 0, 0) }, time.Minute},
		"winner's clock slightly ahead": {func(now time.Time) time.Time { return now.Add(10 * time.Second) }, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wait(t, c.at, c.wait)
		})
	}
}

// TestRefusedFailover verifies that Refuse is called in every step and that its reason is reported.
func TestRefusedFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := failedOver(t, "")
		defer b.close()
		why := "quiet hours"
		b.withElector("b", func(cfg *ha.ElectorConfig) { cfg.Refuse = func(record.Cluster) string { return why } })
		out, err := b.step("b")
		require.NoError(t, err)
		require.Equal(t, election.CodeRefused, out.Plan.Code)
		require.Contains(t, out.Plan.Why, why)
		why = ""
		out, err = b.step("b")
		require.NoError(t, err)
		require.Equal(t, election.Open, out.Plan.Action, out.Plan)
	})
}

// TestADeadPrimaryIsNotWaitedFor verifies that MinInterval does not apply if the primary's agent
// reports that its server has exited.
func TestADeadPrimaryIsNotWaitedFor(t *testing.T) {
	t.Parallel()
	for name, published := range map[string]struct {
		member stored.Member
		opens  bool
	}{
		"its server has stopped":                             {stored.Member{Format: 1, Incarnation: "1", Role: "replica", State: "stopped"}, true},
		"its server has crashed":                             {stored.Member{Format: 1, Incarnation: "1", Role: "replica", State: "crashed"}, true},
		"its data is gone":                                   {stored.Member{Format: 1, Incarnation: "2", Role: "uninitialized", State: "stopped"}, true},
		"its server is running and may only be disconnected": {stored.Member{Format: 1, Incarnation: "1", Role: "replica", State: "running"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := failedOver(t, time.Now().UTC().Format(time.RFC3339))
				defer b.close()
				b.withElector("b", func(cfg *ha.ElectorConfig) { cfg.MinInterval = time.Minute })
				b.write(b.keys.Member("a"), published.member)
				out, err := b.step("b")
				require.NoError(t, err)
				require.Equal(t, published.opens, out.Plan.Action == election.Open, out.Plan)
			})
		})
	}
}

// TestHistoryKeepsOnlyRecentReports verifies that old reports are dropped, so that even a history
// that cannot be shortened yet fits into the store.
func TestHistoryKeepsOnlyRecentReports(t *testing.T) {
	t.Parallel()
	var history stored.History
	report := &record.Report{Ballots: []record.Ballot{{Member: quorum.Member{Node: "a", Incarnation: "1"}}}}
	for id := range uint64(500) {
		history = history.With(stored.Term{ID: id, Primary: "a", Timeline: 1, Parent: 1, Cause: stored.CauseFailover, Report: report})
	}
	require.Len(t, history, 500)
	require.Nil(t, history[489].Report)
	require.NotNil(t, history[490].Report)
	require.Less(t, len(stored.Encode(history)), 128<<10)
}
