package replace

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/crash"
	"github.com/pghad/pghad/internal/test/testbed"
)

// site is the stopped primary of a cluster, with real files, a store in memory, and no PostgreSQL. Each
// copy of the data has a label, which is in a file of its data directory and in one of its tablespace.
type site struct {
	dcs.Store

	t       *testing.T
	crashes *crash.Schedule
	cfg     *config.Config
	keys    record.Keys

	root, data string
	tablespace string // "" if there is none
}

const (
	ownSettings = "work_mem = 8MB\n"
	rowsFile    = "base/rows"
)

var discard = slog.New(slog.DiscardHandler)

// newSite returns a site with the data "old".
func newSite(t *testing.T, crashes *crash.Schedule) *site {
	t.Helper()
	cluster := memory.New(memory.Config{})
	t.Cleanup(cluster.Close)
	root := testbed.Dir(t)
	s := &site{
		Store:      cluster.Client("a"),
		t:          t,
		crashes:    crashes,
		cfg:        &config.Config{Node: "a", Namespace: "service", Cluster: "shop", Mode: "quorum"},
		root:       root,
		data:       filepath.Join(root, "data"),
		tablespace: filepath.Join(root, "tablespace"),
	}
	s.cfg.Postgres.DataDir = s.data
	s.cfg.Postgres.StateDir = filepath.Join(root, "state")
	s.cfg.Timing.TTL = 10 * time.Second
	s.cfg.Timing.Request = time.Second
	s.fill(s.data, "old", "15", 7)
	s.write(filepath.Join(s.data, "postgresql.conf"), ownSettings)

	var err error
	s.keys, err = record.NewKeys(s.cfg.Namespace, s.cfg.Cluster)
	require.NoError(t, err)
	first := operation.Replacement{Member: quorum.Member{Node: "a", Incarnation: "first"}, SystemID: "7", Timeline: 1}
	s.run(func(ctx context.Context, r *replacer) error {
		return r.node.Create(ctx, s, s.keys, journal.Work{Replacement: first})
	})
	now := s.records()
	promise := localstate.LocalState{Pledge: 1, PledgeNonce: now.Failover.Value.Nonce}
	require.NoError(t, s.disk().Save(safeguard.Reset(promise, "first", now)))
	return s
}

func (s *site) disk() ha.Disk {
	disk, err := ha.FileDisk(s.cfg.Postgres.StateDir)
	require.NoError(s.t, err)
	return disk
}

func (s *site) records() stored.Cluster {
	now, err := stores.ReadRecords(s.t.Context(), s.cfg, s)
	require.NoError(s.t, err)
	return now
}

// run calls a procedure with a newly opened node, as a new process would.
func (s *site) run(procedure func(context.Context, *replacer) error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	node, err := journal.Open(s.cfg, discard, func(int) (journal.Server, error) { return server{s}, nil })
	require.NoError(s.t, err)
	defer node.Close()
	node.Effects = s.crashes.Effects()
	options := Replacing{
		Say:     func(string) {},
		Confirm: func(context.Context, string) error { return nil },
		Logger:  discard,
	}
	require.NoError(s.t, procedure(ctx, &replacer{Replacing: options, cfg: s.cfg, store: s, node: node}))
	require.NoError(s.t, ctx.Err(), "the procedure does not finish")
}

// Commit can crash around the transaction with which a replacement takes effect.
func (s *site) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if slices.ContainsFunc(txn.Then, func(op dcs.Op) bool { return op.Key == s.keys.Initialize() }) {
		defer s.crashes.Effects().Begin("commit")()
	}
	return s.Store.Commit(ctx, txn)
}

// failOver lets another node start a term, unless one has done so.
func (s *site) failOver() {
	now := s.records()
	if now.Quorum.Value.Primary.Node == "b" {
		return
	}
	recorded := now.Quorum.Value
	recorded.Version++
	recorded.Nonce = "later"
	recorded.Primary = quorum.Member{Node: "b", Incarnation: "1"}
	state := now.Failover.Value
	state.ID++
	state.Nonce = recorded.Nonce
	state.Winner = recorded.Primary
	history := now.History.Value.With(stored.Term{ID: state.ID, Primary: "b", Timeline: 2})
	_, err := s.Commit(s.t.Context(), dcs.Txn{Then: []dcs.Op{
		{Key: s.keys.Quorum(), Value: stored.Encode(recorded)},
		{Key: s.keys.FailoverState(), Value: stored.Encode(state)},
		{Key: s.keys.History(), Value: stored.Encode(history)},
	}})
	require.NoError(s.t, err)
}

func (s *site) write(path, text string) {
	require.NoError(s.t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(s.t, os.WriteFile(path, []byte(text), 0o600))
}

func read(path ...string) string {
	text, _ := os.ReadFile(filepath.Join(path...))
	return string(text)
}

// fillMain creates a data directory without a tablespace.
func (s *site) fillMain(dir, label, version string, system uint64) {
	control := make([]byte, 288)
	binary.NativeEndian.PutUint64(control, system)
	binary.NativeEndian.PutUint32(control[48:], 1) // the timeline
	control = binary.NativeEndian.AppendUint32(control, crc32.Checksum(control, crc32.MakeTable(crc32.Castagnoli)))
	s.write(filepath.Join(dir, "PG_VERSION"), version+"\n")
	s.write(filepath.Join(dir, "postgresql.conf"), "# from elsewhere\n")
	s.write(filepath.Join(dir, "global", "pg_control"), string(control))
	s.write(filepath.Join(dir, rowsFile), label)
}

// fill creates a data directory with the site's tablespace. Like PostgreSQL's tools, it overwrites no data.
func (s *site) fill(dir, label, version string, system uint64) {
	require.NoFileExists(s.t, filepath.Join(dir, rowsFile))
	s.fillMain(dir, label, version, system)
	s.crashes.Point("in the middle of the copy")
	if s.tablespace == "" {
		return
	}
	inTablespace := filepath.Join(s.tablespace, "PG_"+version+"_1", rowsFile)
	require.NoFileExists(s.t, inTablespace)
	require.NoError(s.t, os.MkdirAll(s.tablespace, 0o700))
	require.NoError(s.t, os.Mkdir(filepath.Join(dir, "pg_tblspc"), 0o700))
	require.NoError(s.t, os.Symlink(s.tablespace, filepath.Join(dir, "pg_tblspc", "16384")))
	s.write(inTablespace, label)
}

// labelOf returns the label of a data directory, or "" if it has no data. It fails the test if the
// tablespace has another label.
func (s *site) labelOf(dir string) string {
	label := read(dir, rowsFile)
	link := filepath.Join(dir, "pg_tblspc", "16384")
	if _, err := os.Lstat(link); err == nil {
		version := strings.TrimSpace(read(dir, "PG_VERSION"))
		require.Equal(s.t, label, read(link, "PG_"+version+"_1", rowsFile), "the tablespace of %s", dir)
	}
	return label
}

// find returns the directories, in data directories and tablespaces, that have a label.
func (s *site) find(label string) (dirs []string) {
	require.NoError(s.t, filepath.WalkDir(s.root, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Name() == "rows" && read(path) == label {
			dirs = append(dirs, strings.TrimSuffix(path, "/"+rowsFile))
		}
		return err
	}))
	return dirs
}

// server implements journal.Server. It leaves the same traces of a restore as a controller.
type server struct{ *site }

func (server) Close() error { return nil }

func (s server) Adopt(context.Context, string) error {
	defer s.crashes.Effects().Begin("adopt")()
	_, err := os.Stat(filepath.Join(s.data, "global", "pg_control"))
	return err
}

func (s server) Restore(context.Context, pitr.Backup) error {
	defer s.crashes.Effects().Begin("restore")()
	marker := filepath.Join(s.cfg.Postgres.StateDir, "unfinished.json")
	signal := filepath.Join(s.data, "recovery.signal")
	if _, err := os.Stat(signal); errors.Is(err, fs.ErrNotExist) {
		s.write(marker, `{"kind": "restore"}`)
		s.fill(s.data, "new", "15", 7)
		s.crashes.Point("after the copy")
		s.write(signal, "")
		s.write(marker, `{"kind": "restore", "from": "backup"}`)
	}
	s.crashes.Point("during the recovery")
	require.NoError(s.t, os.Remove(signal))
	s.crashes.Point("after the recovery")
	return os.Remove(marker)
}
