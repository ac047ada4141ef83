package replace

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/test/crash"
	"github.com/pghad/pghad/internal/test/prove"
)

// scenario is an operation that replaces the data with the label from, which is "" for no data.
type scenario struct {
	prepare  func(*site)
	command  func(*site, context.Context, *replacer) error
	from, to string
	// precious lists the labels of the data that existed before the command.
	precious []string
}

var scenarios = map[string]scenario{
	"upgrade with links": {command: upgradeWith(UpgradeRequest{}), from: "old", to: "new", precious: []string{"old"}},
	"online restore":     {command: (*site).switchToStaged, from: "old", to: "new", precious: []string{"old"}},
	"offline restore":    {command: (*site).restore, from: "old", to: "new", precious: []string{"old"}},
	"upgrade with a copy": {
		prepare: (*site).dropTablespace, // --copy refuses tablespaces.
		command: upgradeWith(UpgradeRequest{Copy: true}), from: "old", to: "new", precious: []string{"old"},
	},
	"restore without data": {
		prepare: (*site).loseData,
		command: (*site).restore, to: "new",
	},
	"undo": {
		prepare: (*site).completeRestore,
		command: (*site).undo, from: "new", to: "old", precious: []string{"old", "new"},
	},
	"undo without data": { // The node has retired its data, and has not been cloned yet.
		prepare: func(s *site) { s.completeRestore(); s.loseData() },
		command: (*site).undo, to: "old", precious: []string{"old"},
	},
}

func (s *site) dropTablespace() {
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.data, "pg_tblspc")))
	require.NoError(s.t, os.RemoveAll(s.tablespace))
	s.tablespace = ""
}

func (s *site) loseData() {
	require.NoError(s.t, os.RemoveAll(s.data))
	require.NoError(s.t, os.RemoveAll(filepath.Join(s.tablespace, "PG_15_1")))
	require.NoError(s.t, os.Mkdir(s.data, 0o700))
}

func (s *site) completeRestore() {
	s.run(s.restore)
	s.run(s.startAgent)
}

func (*site) restore(ctx context.Context, r *replacer) error { return r.restore(ctx, pitr.Backup{}) }
func (*site) undo(ctx context.Context, r *replacer) error    { return r.undo(ctx, false) }

// upgradeWith returns the steps of an upgrade, with a model of pg_upgrade.
func upgradeWith(request UpgradeRequest) func(*site, context.Context, *replacer) error {
	return func(s *site, ctx context.Context, r *replacer) error {
		u := &upgrader{replacer: r, request: request, versions: versions{from: 15, to: 16}}
		made := s.data + ".made"
		require.NoError(s.t, u.describeWork(made))
		require.NoError(s.t, r.node.Start(s.records(), u.work))
		s.fill(made, "new", "16", 8)
		if !request.Copy {
			s.crashes.Point("before pg_upgrade disables the old data")
			control := filepath.Join(s.data, "global", "pg_control")
			require.NoError(s.t, os.Rename(control, control+".old"))
		}
		u.upgrade.Unchanged = true
		require.NoError(s.t, r.startPlacing(ctx, &u.work))
		return r.proceed(ctx, u.work)
	}
}

// switchToStaged performs the steps of an online restore that follow the confirmation.
func (s *site) switchToStaged(ctx context.Context, r *replacer) error {
	work, err := newWork(s.cfg, r.node, record.GenerationRestored, "restored", r.By)
	require.NoError(s.t, err)
	made := s.data + ".made.restore"
	work.Phase = journal.Making
	work.Operation = &journal.StagedRestore{Made: made}
	work.Replacement.LastTerm = journal.LastTerm(s.records().History.Value)
	require.NoError(s.t, r.node.Start(s.records(), work))
	s.fillMain(made, "new", "15", 7) // Before the journal, sweepStaging is responsible for these files.
	require.NoError(s.t, r.startPlacing(ctx, &work))
	return r.proceed(ctx, work)
}

func (s *site) startAgent(ctx context.Context, r *replacer) error {
	pending, err := newPendingReplacement(s.cfg, s, r.node, discard)
	require.NoError(s.t, err)
	defer pending.releaseClaim(ctx)
	return pending.resume(ctx, func(context.Context, *config.Config) {})
}

// trial is one run of a scenario. It derives the expected result from what the operator and the store
// have done, and never reads the journal for that.
type trial struct {
	*site
	scenario

	generation uint64 // before the command
	promised   bool   // the command has reached the point from which the agent must complete it
	canceling  bool
	withdrawn  bool // the operator has canceled the replacement, or it has become void
}

func (r *trial) recorded() bool { return r.records().Generation.Value.Number > r.generation }

// observe verifies that no data is missing at a point of interruption.
func (r *trial) observe(point string) {
	parts := 2
	if r.tablespace == "" {
		parts = 1
	}
	for _, label := range r.precious {
		require.Len(r.t, r.find(label), parts, "the data %q, %s", label, point)
	}
	if r.canceling && strings.HasPrefix(point, "after save work") {
		r.withdrawn = true
	}
	r.promised = r.promised || point == "after save work placing"
}

// endings lists what can follow a command. Each ends with a start of the agent.
var endings = map[string]func(*trial){
	"start": func(r *trial) { r.run(r.startAgent) },
	"cancel": func(r *trial) {
		r.cancel()
		r.run(r.startAgent)
	},
	"failover": func(r *trial) {
		if !r.recorded() {
			r.withdrawn = true
			r.failOver()
		}
		r.run(r.startAgent)
	},
}

// cancel does what --undo does with a pending upgrade or restore.
func (r *trial) cancel() {
	r.canceling = true
	defer func() { r.canceling = false }()
	r.run(func(ctx context.Context, command *replacer) error {
		require.NoError(r.t, command.node.Clean(ctx))
		work, begun, err := command.node.Work()
		if err != nil || !begun {
			return err
		}
		err = command.cancel(ctx, work)
		if errors.Is(err, admin.ErrRefused) && r.recorded() {
			return nil
		}
		return err
	})
}

// verify compares the files with the store after the agent has started.
func (r *trial) verify() {
	t := r.t
	now := r.records()
	require.False(t, journal.InProgress(r.cfg))
	require.Equal(t, r.promised && !r.withdrawn, r.recorded(), "the replacement has taken effect")
	want := r.from
	if r.recorded() {
		want = r.to
		state, err := r.disk().Load()
		require.NoError(t, err)
		require.Equal(t, now.Quorum.Value.Primary, state.Member(r.cfg.Node))
		require.Equal(t, now.Initialize.Value, state.SystemID)
		r.run(func(_ context.Context, command *replacer) error {
			number, err := command.node.Number()
			require.Equal(t, now.Generation.Value.Number, number)
			return err
		})
	}
	require.Equal(t, want, r.labelOf(r.data))
	if want != "" {
		require.FileExists(t, filepath.Join(r.data, "global", "pg_control"))
	}
	if r.from != "" {
		require.Contains(t, read(r.data, "postgresql.conf"), ownSettings)
	}
	for _, label := range r.precious {
		r.requireWhole(label)
	}
	if r.recorded() || r.to != "new" {
		return
	}
	// Only a void restore retains its data. Any other remains would be in the way of the next attempt.
	for _, dir := range r.find("new") {
		require.Contains(t, dir, "void-")
	}
}

// requireWhole verifies that one data directory has a label, and is linked to its tablespace.
func (r *trial) requireWhole(label string) {
	var dataDirs []string
	for _, dir := range r.find(label) {
		if read(dir, "PG_VERSION") != "" {
			dataDirs = append(dataDirs, dir)
		}
	}
	require.Len(r.t, dataDirs, 1)
	require.Equal(r.t, label, r.labelOf(dataDirs[0]))
}

// TestInterruptedReplacement kills each operation, and what follows it, before and after every step. The
// operator then continues in the same or in another way.
func TestInterruptedReplacement(t *testing.T) {
	t.Parallel()
	plans := [][2]string{
		{"start", "start"},
		{"start", "cancel"},
		{"start", "failover"},
		{"cancel", "start"},
		{"failover", "start"},
		{"failover", "cancel"},
	}
	for name, c := range scenarios {
		for _, plan := range prove.Size(plans[:2], plans) {
			t.Run(name+"/"+plan[0]+" then "+plan[1], func(t *testing.T) {
				t.Parallel()
				crash.Everywhere(t, func(t *testing.T, crashes *crash.Schedule) {
					t.Helper()
					r := &trial{site: newSite(t, crashes), scenario: c}
					if c.prepare != nil {
						c.prepare(r.site)
					}
					r.generation = r.records().Generation.Value.Number
					crashes.Observe = r.observe

					crashed := crashes.Attempt(func() {
						r.run(func(ctx context.Context, command *replacer) error { return c.command(r.site, ctx, command) })
						endings[plan[0]](r)
					})
					for crashed {
						crashed = crashes.Attempt(func() { endings[plan[1]](r) })
					}
					r.verify()
				})
			})
		}
	}
}

// TestInterruptedAgentLeavesNoClaim covers the goroutine that takes the claim while a restore resumes.
func TestInterruptedAgentLeavesNoClaim(t *testing.T) {
	t.Parallel()
	crash.Everywhere(t, func(t *testing.T, crashes *crash.Schedule) {
		t.Helper()
		// The command always dies at the same point, which leaves the recovery to the agent.
		command := &crash.Schedule{Observe: func(point string) {
			if point == "during the recovery" {
				panic(point)
			}
		}}
		s := newSite(t, command)
		require.Panics(t, func() { command.Attempt(func() { s.run(s.restore) }) })

		s.crashes = crashes
		s.run(func(ctx context.Context, r *replacer) error {
			crashes.Attempt(func() { require.NoError(t, s.startAgent(ctx, r)) })
			time.Sleep(2 * recordPollInterval)
			_, err := s.Get(ctx, claimKey(s.keys))
			require.ErrorIs(t, err, dcs.ErrNotFound)
			return nil
		})
	})
}

// TestRecordedRestoreSurvivesAbandon covers a command that cannot read the store, after the agent has died
// just before it removed the journal.
func TestRecordedRestoreSurvivesAbandon(t *testing.T) {
	t.Parallel()
	s := newSite(t, &crash.Schedule{})
	s.run(s.restore)
	path := filepath.Join(s.cfg.Postgres.StateDir, "succession.json")
	pending := read(path)
	s.run(s.startAgent)
	s.write(path, pending)

	s.run(func(ctx context.Context, r *replacer) error {
		work, _, err := r.node.Work()
		require.ErrorIs(t, r.node.Abandon(ctx, work), admin.ErrRefused)
		return err
	})
	s.run(s.startAgent)
	require.False(t, journal.InProgress(s.cfg))
	require.Equal(t, "new", s.labelOf(s.data))
}
