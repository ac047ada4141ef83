package pgctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/pg"
)

const (
	// divergedWALDir is the directory in StateDir that holds one subdirectory for each saved set of
	// WAL files.
	divergedWALDir = "diverged-wal"
	// divergedWALSets is the number of sets to keep.
	divergedWALSets = 5
	// divergedWALShare limits a set to this fraction of the free space. The file system also holds the
	// node's state, and usually its data.
	divergedWALShare = 4
)

// divergedSetPattern matches the name of a set: the time, and a hash of the WAL's last record.
var divergedSetPattern = regexp.MustCompile(`^\d{8}T\d{6}Z-[0-9a-f]{8}$`)

// divergedRange is the content of range.json, which describes a set of saved WAL files.
type divergedRange struct {
	Timeline pg.Timeline `json:"timeline"` // at Start
	Start    pg.LSN      `json:"start"`
	End      pg.LSN      `json:"end"`
	Source   string      `json:"source"` // the server whose WAL replaced this WAL
}

// walSaver saves the WAL that a rewind or clone is about to discard.
type walSaver struct {
	*base
	data *data
}

// save saves the local WAL after the divergence point, which the fork function computes. The server
// must be stopped. A failure is only logged, because the node must be able to rejoin regardless.
func (w *walSaver) save(ctx context.Context, source pg.Upstream, fork func(pg.Lineage) pg.LSN) error {
	if _, interrupted, err := w.data.unfinished(); err != nil || interrupted {
		return err // the interrupted rewind has saved the WAL, and may have overwritten it since
	}
	tail, err := datadir.ReadTail(w.dataPath("pg_wal"), fork)
	if err == nil && len(tail.Files) > 0 {
		err = w.saveTail(ctx, source, tail)
	}
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	if err != nil {
		w.log.Warn("could not save the diverged WAL; continuing without it", "error", err.Error())
	}
	return nil
}

func (w *walSaver) saveTail(ctx context.Context, source pg.Upstream, tail datadir.Tail) error {
	root := w.statePath(divergedWALDir)
	if err := w.cfg.account.MakeDir(root, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(root)
	if err != nil {
		return err
	}
	suffix := "-" + datadir.Sum(fmt.Append(nil, tail.Start, tail.End))[:8]
	var older []string
	for _, entry := range entries {
		if !divergedSetPattern.MatchString(entry.Name()) {
			continue // an operator can rename a set to keep it
		}
		if strings.HasSuffix(entry.Name(), suffix) {
			return nil // an earlier attempt has saved the same WAL
		}
		older = append(older, filepath.Join(root, entry.Name()))
	}
	dir := filepath.Join(root, w.clock.Now().UTC().Format("20060102T150405Z")+suffix)
	staging := filepath.Join(root, "incomplete")
	err = w.remove(staging)
	if err == nil {
		err = w.fill(ctx, staging, source, tail)
	}
	if err == nil {
		err = w.cfg.account.Rename(staging, dir)
	}
	if err != nil {
		return errors.Join(err, w.remove(staging))
	}
	w.log.Info("saved the diverged WAL", "path", dir, "timeline", tail.Start.Timeline, "start", tail.Start.LSN.String(), "end", tail.End.Position.LSN.String())
	if err := w.remove(older[:max(0, len(older)+1-divergedWALSets)]...); err != nil {
		w.log.Warn("could not remove old diverged WAL", "error", err.Error())
	}
	return host.SyncDir(w.cfg.StateDir)
}

func (w *walSaver) remove(dirs ...string) (err error) {
	for _, dir := range dirs {
		err = errors.Join(err, w.cfg.account.RemoveAll(dir))
	}
	return err
}

// fill copies the files of a tail to a new directory. Hard links would not do, because pg_rewind
// overwrites files in place and PostgreSQL recycles them.
func (w *walSaver) fill(ctx context.Context, dir string, source pg.Upstream, tail datadir.Tail) error {
	var size uint64
	var timelines []pg.Timeline
	for _, file := range tail.Files {
		size += file.Used
		timelines = append(timelines, file.Timeline)
	}
	free, _, err := durable.Space(filepath.Dir(dir))
	if err != nil {
		return err
	}
	if size > free/divergedWALShare {
		return fmt.Errorf("%w: %d kB of WAL would take too much of the %d kB that is free in %s", pg.ErrDiskFull, size>>10, free>>10, w.cfg.StateDir)
	}
	if err := w.cfg.account.MakeDir(dir, 0o700); err != nil {
		return err
	}
	copyFile := func(name string, length int64) error {
		defer w.cfg.effects.Begin("save " + name)()
		to := filepath.Join(dir, name)
		if err := host.CopyPrefix(to, w.dataPath("pg_wal", name), 0o600, length); err != nil {
			return host.FileFault(to, err)
		}
		return errors.Join(w.cfg.account.Own(to), context.Cause(ctx))
	}
	for _, file := range tail.Files {
		if err := copyFile(file.Name, int64(file.Used)); err != nil { //nolint:gosec // at most the segment size
			return err
		}
	}
	for _, timeline := range slices.Compact(timelines) {
		if err := copyFile(wal.HistoryName(timeline), -1); err != nil && !errors.Is(err, fs.ErrNotExist) { // timeline 1 has none
			return err
		}
	}
	return host.NewStateFile[divergedRange](w.cfg.account, filepath.Join(dir, "range.json")).Write(divergedRange{
		Timeline: tail.Start.Timeline, Start: tail.Start.LSN, End: tail.End.Position.LSN, Source: source.Address(),
	})
}
