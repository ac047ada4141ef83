package journal_test

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// member is a stopped replica with fake data.
type member struct {
	t    *testing.T
	cfg  *config.Config
	data string
}

// newMember returns a replica of the cluster "ours", with the files that an earlier pghad release
// would have left.
func newMember(t *testing.T) member {
	t.Helper()
	dir := testbed.Dir(t)
	cfg := &config.Config{Node: "b"}
	cfg.Postgres.DataDir, cfg.Postgres.StateDir = filepath.Join(dir, "data"), filepath.Join(dir, "state")
	m := member{t, cfg, cfg.Postgres.DataDir}
	m.fill("old")
	state := safeguard.Reset(localstate.LocalState{Pledge: 1, PledgeNonce: "ours1"}, "1", records(t, "ours", 0, ""))
	require.NoError(t, m.disk().Save(state))
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Postgres.StateDir, "generation.json"), []byte(`{"number":0}`), 0o600))
	return m
}

func (m member) disk() ha.Disk {
	m.t.Helper()
	disk, err := ha.FileDisk(m.cfg.Postgres.StateDir)
	require.NoError(m.t, err)
	return disk
}

// fill creates a fake data directory with system identifier 7 and the given label.
func (m member) fill(label string) {
	m.t.Helper()
	control := make([]byte, 288)
	binary.NativeEndian.PutUint64(control, 7)
	binary.NativeEndian.PutUint32(control[48:], 1) // the timeline
	control = binary.NativeEndian.AppendUint32(control, crc32.Checksum(control, crc32.MakeTable(crc32.Castagnoli)))
	require.NoError(m.t, os.MkdirAll(filepath.Join(m.data, "global"), 0o700))
	for name, text := range map[string]string{"PG_VERSION": "15\n", "base": label, "postgresql.conf": "work_mem = 8MB\n", "global/pg_control": string(control)} {
		require.NoError(m.t, os.WriteFile(filepath.Join(m.data, name), []byte(text), 0o600))
	}
}

// holds returns the label of the data in a directory, or "" if there is no data.
func holds(dir string) string {
	text, _ := os.ReadFile(filepath.Join(dir, "base"))
	return string(text)
}

func (m member) open() *journal.Node {
	m.t.Helper()
	n, err := journal.Open(m.cfg, slog.New(slog.DiscardHandler), func(int) (journal.Server, error) { return nil, errors.New("no server here") })
	require.NoError(m.t, err)
	return n
}

// join calls Node.Join and returns the reason why the node has to wait, if any.
func (m member) join(now stored.Cluster) error {
	m.t.Helper()
	n := m.open()
	defer n.Close()
	step, err := n.Join(m.t.Context(), now)
	require.NoError(m.t, err)
	return step.Wait
}

// records returns the records of a cluster with system identifier 7 after a number of restores.
func records(t *testing.T, cluster string, restores uint64, finished string) stored.Cluster {
	t.Helper()
	keys, err := record.NewKeys("service", "shop")
	require.NoError(t, err)
	term := restores + 1
	nonce := cluster + strconv.FormatUint(term, 10)
	now := stored.Cluster{Keys: keys}
	now.Initialize.Value = "7"
	now.Failover.Value = stored.FailoverState{ID: term, Nonce: nonce}
	now.Quorum.Value = stored.Quorum{Version: term, Nonce: nonce, Primary: quorum.Member{Node: "a", Incarnation: nonce}}
	now.History.Value = stored.History{{ID: 1, Primary: "a", Timeline: 1, At: cluster, Cause: stored.CauseCreated}}
	for id := uint64(2); id <= term; id++ {
		now.History.Value = now.History.Value.With(stored.Term{ID: id, Primary: "a", Timeline: 1, At: cluster, Cause: stored.CauseReplaced})
		now.Generation.Value = stored.Generation{Format: 1, Number: id - 1, Term: id, Node: "a", At: cluster, Former: "7", Finished: finished}
	}
	return now
}

func TestJoin(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	retired := m.data + ".former-0"
	require.NoError(t, m.join(records(t, "ours", 0, "")))
	require.Equal(t, "old", holds(m.data))
	require.NoError(t, m.join(records(t, "ours", 1, "")))
	require.Equal(t, "old", holds(retired))
	require.Empty(t, holds(m.data))
	state, err := m.disk().Load()
	require.NoError(t, err)
	require.Empty(t, state.Incarnation, "the node has no vote")
	require.Equal(t, "ours1", state.PledgeNonce, "the node keeps its promise")

	require.ErrorIs(t, m.join(records(t, "ours", 1, "today")), safeguard.ErrNeeded)
	require.Equal(t, "old", holds(retired), "retired data is kept until the node has the new data")
	m.fill("copy")
	require.NoError(t, m.join(records(t, "ours", 1, "")))
	require.ErrorIs(t, m.join(records(t, "ours", 0, "")), safeguard.ErrStale)
	require.ErrorIs(t, m.join(records(t, "theirs", 1, "today")), safeguard.ErrForeign)
	require.Equal(t, "old", holds(retired))
	require.NoError(t, m.join(records(t, "ours", 1, "today")))
	require.Equal(t, "copy", holds(m.data))
	require.NoDirExists(t, retired)
}

func TestJoinAfterSeveralGenerations(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	require.NoError(t, m.join(records(t, "ours", 3, "")))
	require.Equal(t, "old", holds(m.data+".former-0"))
	n := m.open()
	defer n.Close()
	number, err := n.Number()
	require.NoError(t, err)
	require.Equal(t, uint64(3), number)
}

func TestForeignRecordsChangeNothing(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	before, err := m.disk().Load()
	require.NoError(t, err)
	foreign := records(t, "theirs", 2, "today")
	require.ErrorIs(t, m.join(foreign), safeguard.ErrForeign)

	n := m.open()
	defer n.Close()
	work := journal.Work{Phase: journal.Placing}
	require.ErrorIs(t, n.Start(foreign, work), admin.ErrRefused)
	_, err = n.Proceed(t.Context(), work)
	require.Error(t, err, "Proceed requires Start")
	require.ErrorIs(t, n.Record(t.Context(), nil, func() (stored.Cluster, error) { return foreign, nil }, work), safeguard.ErrForeign)

	require.Equal(t, "old", holds(m.data))
	after, err := m.disk().Load()
	require.NoError(t, err)
	require.Equal(t, before, after)
}

// An interrupted upgrade leaves the old data complete and in place.
func TestAbandon(t *testing.T) {
	t.Parallel()
	for _, phase := range []journal.Phase{journal.Making, journal.Placing} {
		m := newMember(t)
		n := m.open()
		made, control := m.data+".made", filepath.Join(m.data, "global", "pg_control")
		require.NoError(t, os.MkdirAll(made, 0o700))
		work := journal.Work{Phase: phase, Operation: &journal.Upgrade{Made: made, Shared: true}, Replacement: operation.Replacement{Cause: record.GenerationUpgraded}}
		require.NoError(t, n.Start(records(t, "ours", 0, ""), work))
		require.NoError(t, os.Rename(control, control+".old")) // as pg_upgrade --link does
		if phase == journal.Placing {
			_, err := n.Proceed(t.Context(), work)
			require.Error(t, err)
			require.Equal(t, "old", holds(m.data+".former-0"))
			require.NoError(t, os.Mkdir(filepath.Join(m.data, major.SeedDir), 0o700)) // as the last step of Proceed does
		}
		found, begun, err := n.Work()
		require.NoError(t, err)
		require.True(t, begun)
		require.NoError(t, n.Abandon(t.Context(), found))
		require.Equal(t, "old", holds(m.data))
		require.NoDirExists(t, made)
		require.FileExists(t, control)
		_, begun, err = n.Work()
		require.NoError(t, err)
		require.False(t, begun)
		n.Close()
	}
}

// A backup tool refuses to restore into a tablespace that contains the files of an earlier attempt.
func TestInterruptedCopyIsDiscarded(t *testing.T) {
	t.Parallel()
	for marker, kept := range map[string]bool{`{"kind":"restore"}`: false, `{"kind":"restore","from":"backup"}`: true} {
		m := newMember(t)
		space := m.data + ".space"
		file := filepath.Join(space, "PG_15_1", "base")
		write := func(path, text string) {
			require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
			require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		}
		write(file, "old")
		require.NoError(t, os.Mkdir(filepath.Join(m.data, "pg_tblspc"), 0o700))
		require.NoError(t, os.Symlink(space, filepath.Join(m.data, "pg_tblspc", "16384")))
		n := m.open()
		work := journal.Work{Phase: journal.Placing, Operation: &journal.Restore{}, Replacement: operation.Replacement{Cause: record.GenerationRestored}}
		require.NoError(t, n.StartWithoutStore(work))
		_, err := n.Proceed(t.Context(), work)
		require.Error(t, err)

		write(file, "new")
		write(filepath.Join(m.data, "recovery.signal"), "")
		write(filepath.Join(m.cfg.Postgres.StateDir, "unfinished.json"), marker)
		_, err = n.Proceed(t.Context(), work)
		require.Error(t, err)
		require.Equal(t, kept, holds(filepath.Dir(file)) == "new", marker)
		require.NoError(t, n.Abandon(t.Context(), work))
		require.Equal(t, "old", holds(m.data))
		require.Equal(t, "old", holds(filepath.Dir(file)))
		n.Close()
	}
}

// Running --undo twice without starting the agent must keep both generations.
func TestAbandonUndo(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	now := records(t, "ours", 1, "")
	require.NoError(t, m.join(now))
	m.fill("restored")
	n := m.open()
	defer n.Close()
	work := journal.Work{Phase: journal.Placing, Number: 1, Operation: &journal.Undo{Back: 0}, Replacement: operation.Replacement{Cause: record.GenerationUndone}}
	require.NoError(t, n.Start(now, work))
	work, err := n.Proceed(t.Context(), work)
	require.NoError(t, err)
	require.Equal(t, "old", holds(m.data))
	require.NoError(t, n.Abandon(t.Context(), work))
	require.Equal(t, "restored", holds(m.data))
	require.Equal(t, "old", holds(m.data+".former-0"))
}

// An upgrade is void once another node has become the primary. Its data shares its files with the
// old data, so it cannot be retained.
func TestVoidUpgrade(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	n := m.open()
	defer n.Close()
	now, made, control := records(t, "ours", 0, ""), m.data+".made", filepath.Join(m.data, "global", "pg_control")
	work := journal.Work{Phase: journal.Placing, Operation: &journal.Upgrade{Made: made, Shared: true}, Replacement: operation.Replacement{
		Cause: record.GenerationUpgraded, Before: quorum.Member{Node: "b", Incarnation: "1"},
	}}
	member{t, m.cfg, made}.fill("upgraded")
	require.NoError(t, n.Start(now, work))
	require.NoError(t, os.Rename(control, control+".old")) // as pg_upgrade --link does
	_, err := n.Proceed(t.Context(), work)
	require.Error(t, err, "there is no controller")
	require.Equal(t, "upgraded", holds(m.data))
	work.Phase = journal.Ready

	reason := work.Replacement.VoidReason(now)
	require.NotEmpty(t, reason)
	work, err = n.Void(t.Context(), work, reason)
	require.NoError(t, err)
	require.NoError(t, n.Abandon(t.Context(), work))
	require.Equal(t, "old", holds(m.data))
	require.FileExists(t, control)
}

func TestBusy(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	n := m.open()
	defer n.Close()
	_, err := journal.Open(m.cfg, slog.New(slog.DiscardHandler), nil)
	require.ErrorIs(t, err, journal.ErrBusy)
}

// The next start completes a move that a crash has interrupted.
func TestRetireResumes(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	note, err := json.Marshal(map[string]any{"number": 0, "phase": "leaving", "dir": m.data + ".former-0", "sites": []map[string]string{{"dir": m.data}}})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(m.cfg.Postgres.StateDir, "former-0.json"), note, 0o600))
	require.NoError(t, os.Rename(m.data, m.data+".former-0"))
	require.NoError(t, m.join(records(t, "ours", 1, "")))
	require.Equal(t, "old", holds(m.data+".former-0"))
	n := m.open()
	defer n.Close()
	kept, err := n.Former()
	require.NoError(t, err)
	require.Len(t, kept, 1)
}

// restored runs a restore up to the point at which its data is in place. The given function creates
// any files of the new data in addition to the data directory.
func (m member) restored(n *journal.Node, last stored.Term, more func()) journal.Work {
	m.t.Helper()
	work := journal.Work{Phase: journal.Placing, Operation: &journal.Restore{}, Replacement: operation.Replacement{
		Nonce: "n", Cause: record.GenerationRestored, Member: quorum.Member{Node: m.cfg.Node, Incarnation: "new"}, LastTerm: last,
	}}
	require.NoError(m.t, n.StartWithoutStore(work))
	_, err := n.Proceed(m.t.Context(), work)
	require.Error(m.t, err, "there is no controller")
	m.fill("restored")
	more()
	work.Phase = journal.Ready
	require.NoError(m.t, n.StartWithoutStore(work))
	return work
}

// A void restore retains both copies, including their tablespaces, wherever it is interrupted.
func TestVoid(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	space, link := m.data+".space", filepath.Join("pg_tblspc", "16384")
	addTablespace := func(label string) {
		require.NoError(t, os.MkdirAll(space, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(space, "base"), []byte(label), 0o600))
		require.NoError(t, os.Mkdir(filepath.Join(m.data, "pg_tblspc"), 0o700))
		require.NoError(t, os.Symlink(space, filepath.Join(m.data, link)))
	}
	addTablespace("old")
	before, err := m.disk().Load()
	require.NoError(t, err)
	n := m.open()
	defer n.Close()
	work := m.restored(n, stored.Term{ID: 1}, func() { addTablespace("restored") })

	// A crash after the restored data has moved, but before the work file says so.
	work.Void = &record.VoidReplacement{Reason: "a later term"}
	require.NoError(t, n.StartWithoutStore(work))
	keeper, err := former.New(former.Config{DataDir: m.data, StateDir: m.cfg.Postgres.StateDir, Logger: slog.New(slog.DiscardHandler)})
	require.NoError(t, err)
	_, err = keeper.Shelve("new")
	require.NoError(t, err)

	for range 2 {
		work, _, err = n.Work()
		require.NoError(t, err)
		_, err = n.Proceed(t.Context(), work)
		require.ErrorIs(t, err, journal.VoidError("a later term"))
		work, err = n.Void(t.Context(), work, "a later term")
		require.NoError(t, err)
	}
	require.NoError(t, n.Abandon(t.Context(), work))
	require.False(t, journal.InProgress(m.cfg))
	for dir, want := range map[string]string{m.data: "old", work.Void.Dir: "restored"} {
		require.Equal(t, want, holds(dir))
		require.Equal(t, want, holds(filepath.Join(dir, link)))
	}
	settings, err := os.ReadFile(filepath.Join(work.Void.Dir, "pghad.conf"))
	require.NoError(t, err)
	require.NotContains(t, string(settings), "\ndata_directory", "a server on the restored data must not open the node's data")
	require.Contains(t, string(settings), "port = '55432'")
	kept, err := n.Former()
	require.NoError(t, err)
	require.Empty(t, kept, "--undo must not return to the void data")
	after, err := m.disk().Load()
	require.NoError(t, err)
	require.Equal(t, before, after)
}

// An earlier release records no term with a restore. The restore is valid only on the last primary,
// and only until the next term.
func TestRestoreOfEarlierRelease(t *testing.T) {
	t.Parallel()
	now := records(t, "ours", 0, "")
	later := now
	later.History.Value = now.History.Value.With(stored.Term{ID: 2, Primary: "c", Timeline: 2})
	for name, c := range map[string]struct {
		node    string
		records stored.Cluster
		void    bool
	}{
		"on the primary":     {"a", now, false},
		"after a later term": {"a", later, true},
		"on a replica":       {"b", now, true},
	} {
		m := newMember(t)
		m.cfg.Node = c.node
		n := m.open()
		m.restored(n, stored.Term{}, func() {})
		work, _, err := n.Work()
		require.NoError(t, err)
		require.Equal(t, c.void, work.Replacement.VoidReason(c.records) != "", name)
		if c.void {
			err := n.Record(t.Context(), nil, func() (stored.Cluster, error) { return c.records, nil }, work)
			require.ErrorAs(t, err, new(journal.VoidError), name)
		}
		n.Close()
	}
}

// A rollback that is interrupted must not leave the replacement pending, because the data directory
// no longer holds the new data.
func TestInterruptedRollbackIsFinished(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	n := m.open()
	defer n.Close()
	work := m.restored(n, stored.Term{ID: 1}, func() {})
	obstacle := filepath.Join(m.cfg.Postgres.StateDir, "own.postgresql.auto.conf", "file")
	require.NoError(t, os.MkdirAll(obstacle, 0o700))
	require.Error(t, n.Abandon(t.Context(), work))
	require.Equal(t, "old", holds(m.data))
	_, err := n.Proceed(t.Context(), work)
	require.Error(t, err, "the old data must not pass for the restored data")

	require.NoError(t, os.Remove(obstacle))
	require.NoError(t, n.Clean(t.Context()))
	require.False(t, journal.InProgress(m.cfg))
	require.Equal(t, "old", holds(m.data))
}

func TestCleanRemovesKilledCheck(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	n := m.open()
	defer n.Close()
	made := m.data + ".made"
	require.NoError(t, errors.Join(os.Mkdir(made, 0o700), os.MkdirAll(made+".rehearsal/old", 0o700)))
	control := filepath.Join(m.data, "global", "pg_control")
	require.NoError(t, os.Rename(control, control+".old"))
	require.NoError(t, n.Clean(t.Context()))
	require.DirExists(t, made, "the directory may hold the only usable data")

	require.NoError(t, os.Rename(control+".old", control))
	require.NoError(t, n.Clean(t.Context()))
	require.NoDirExists(t, made)
	require.NoDirExists(t, made+".rehearsal")
}

// TestWitnessJoins verifies that a witness retires its WAL after each replacement, and deletes it
// only after --finish.
func TestWitnessJoins(t *testing.T) {
	t.Parallel()
	m := newMember(t)
	m.cfg.Witness, m.cfg.Postgres.DataDir = config.Witness{Enabled: true, Dir: testbed.Dir(t)}, ""
	m.data = journal.WitnessDir(m.cfg)
	retired := func() (labels []string) {
		n := m.open()
		defer n.Close()
		kept, err := n.Former()
		require.NoError(t, err)
		for _, d := range kept {
			labels = append(labels, holds(d.Dir))
		}
		return labels
	}
	m.fill("first")
	require.NoError(t, m.join(records(t, "ours", 0, "")))
	require.ErrorIs(t, m.join(records(t, "theirs", 1, "")), safeguard.ErrForeign)
	require.Equal(t, "first", holds(m.data))

	require.NoError(t, m.join(records(t, "ours", 1, "")))
	require.NoDirExists(t, m.data)
	state, err := m.disk().Load()
	require.NoError(t, err)
	require.Empty(t, state.Incarnation, "the witness has no vote")
	m.fill("second")
	require.NoError(t, m.join(records(t, "ours", 2, "")))
	m.fill("third")
	require.NoError(t, m.join(records(t, "ours", 2, "")))
	require.Equal(t, []string{"first", "second"}, retired())

	require.NoError(t, m.join(records(t, "ours", 2, "today")))
	require.Empty(t, retired())
	require.Equal(t, "third", holds(m.data))
}
