package major

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
)

// CopyLabel is the label of the base backups with which nodes clone each other.
const CopyLabel = datadir.CopyLabel

// Grow builds a copy of an upgraded primary in the empty directory dir, from this node's old data
// and the primary's SeedDir. The copy matches the upgraded data before its first start, so the
// replica streams all later WAL. If the link argument is true, the copy uses hard links, and the
// old data cannot be started afterward. Otherwise it uses reflinks, which not every file system
// supports. The directory may already have links to empty directories for the WAL and the tablespaces;
// see pgctl.Config.ReuseCommand.
func Grow(ctx context.Context, conninfo, oldDir, dir string, link bool) error {
	config, err := pgconn.ParseConfig(conninfo)
	if err != nil {
		return fmt.Errorf("invalid connection string for the primary: %w", err)
	}
	config.RuntimeParams = client.SettingsOf(0, false)
	conn, err := client.Connect(ctx, config)
	if err != nil {
		return fmt.Errorf("could not connect to the primary: %w", err)
	}
	session := &client.Session{Conn: conn}
	defer session.Close()
	text, err := io.ReadAll(openSeedFile(ctx, conn, seedList))
	if err != nil {
		return fmt.Errorf("could not read the list of upgraded files from the primary: %w", err)
	}
	var s seed
	if err := json.Unmarshal(text, &s); err != nil {
		return fmt.Errorf("invalid list of upgraded files: %w", err)
	}
	if err := s.check(oldDir); err != nil {
		return err
	}
	old, err := os.Stat(oldDir)
	if err != nil {
		return err
	}
	dirMode := fs.FileMode(0o700)
	fileMode := fs.FileMode(0o600)
	if hasGroupAccess(old) {
		dirMode = 0o750
		fileMode = 0o640
	}
	put := func(to, from string, mode fs.FileMode) error {
		if err := host.ShareFile(to, from, mode); err != nil {
			return err
		}
		return os.Chmod(to, mode) // regardless of the umask
	}
	if link {
		put = func(to, from string, _ fs.FileMode) error { return os.Link(from, to) }
	}
	for _, name := range s.Dirs {
		if err := os.MkdirAll(filepath.Join(dir, name), dirMode); err != nil {
			return err
		}
		if err := os.Chmod(filepath.Join(dir, name), dirMode); err != nil {
			return err
		}
	}
	for _, l := range s.Links {
		err := put(filepath.Join(dir, l.New), filepath.Join(oldDir, l.Old), fileMode)
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // check has verified that a missing file is not needed
			return err
		}
	}
	if err := s.fetchFiles(ctx, conn, dir, fileMode); err != nil {
		return err
	}
	if err := syncAll(dir, slices.Concat(s.Files, s.Dirs, []string{"."})); err != nil {
		return err
	}
	return requireWAL(ctx, session, dir)
}

// requireWAL returns an error if the primary has removed the WAL at which the copy in dir starts.
// The controller may reject such a copy, and every further attempt would build the same one.
func requireWAL(ctx context.Context, session *client.Session, dir string) error {
	copied, err := datadir.ReadBackup(dir)
	if err != nil {
		return err
	}
	start := copied.Start.LSN
	missing, err := diagnose.FirstMissingWAL(ctx, session, copied.Geometry, map[string]bool{}, start, start+1)
	if missing != "" {
		return errors.New("the primary no longer has all WAL since the upgrade")
	}
	return err
}

// check verifies that this node's old data has the same files as the primary had before the
// upgrade.
func (s seed) check(oldDir string) error {
	if !s.Unchanged || len(s.Sizes) != len(s.Files) {
		return errors.New("the primary has not verified that its files were unchanged during the upgrade")
	}
	control, err := datadir.ReadControl(oldDir)
	if err != nil {
		return err
	}
	if control.SystemID() != s.System || !control.Clean() || control.Checkpoint() != s.Checkpoint {
		return fmt.Errorf("the old data of this node stopped at %s (%s), but that of the primary at %s", control.Checkpoint(), control.StateName(), s.Checkpoint)
	}
	stopped, err := os.Stat(datadir.ControlPath(oldDir))
	if err != nil {
		return err
	}
	for _, l := range s.Links {
		if l.optional(oldDir) {
			continue
		}
		path := filepath.Join(oldDir, l.Old)
		info, err := os.Stat(path)
		if errors.Is(err, fs.ErrNotExist) && l.Size > 0 && l.Unused == l.Size {
			continue
		}
		if err != nil {
			return err
		}
		if info.ModTime().After(stopped.ModTime()) { // An earlier copy has used the file.
			return fmt.Errorf("%s was modified after the shutdown", l.Old)
		}
		if info.Size() == l.Size {
			continue
		}
		used, err := usedSize(path)
		if err != nil {
			return err
		}
		if used != l.Size-l.Unused {
			return fmt.Errorf("%s has %d bytes here and %d on the primary", l.Old, info.Size(), l.Size)
		}
	}
	return nil
}

// optional reports whether the file may be missing or different on a replica. Free space maps are
// not replicated, and for an unlogged table only the initialization fork is replicated.
func (l link) optional(oldDir string) bool {
	name := filepath.Base(l.Old)
	relation, _, _ := strings.Cut(name, "_")
	relation, _, _ = strings.Cut(relation, ".")
	_, err := os.Stat(filepath.Join(oldDir, filepath.Dir(l.Old), relation+"_init"))
	return strings.Contains(name, "_fsm") || err == nil
}

// fetchFiles creates the files that the new data does not share with the old, without an fsync.
func (s seed) fetchFiles(ctx context.Context, conn *pgconn.PgConn, dir string, mode fs.FileMode) error {
	archive := openSeedFile(ctx, conn, seedArchive)
	for i, name := range s.Files {
		file, err := os.OpenFile(filepath.Join(dir, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode) //nolint:gosec // a file of the new data
		if err != nil {
			return err
		}
		_, err = io.CopyN(file, archive, s.Sizes[i])
		if err == nil {
			err = file.Chmod(mode)
		}
		if err := errors.Join(err, file.Close()); err != nil {
			return fmt.Errorf("could not copy %s: %w", name, err)
		}
	}
	return nil
}

// syncAll syncs files and directories concurrently, so that the file system combines the flushes.
func syncAll(dir string, names []string) error {
	var (
		workers sync.WaitGroup
		errs    [16]error
	)
	for w := range errs {
		workers.Go(func() {
			for i := w; i < len(names) && errs[w] == nil; i += len(errs) {
				var file *os.File
				if file, errs[w] = os.Open(filepath.Join(dir, names[i])); errs[w] == nil { //nolint:gosec // a file of the new data
					errs[w] = errors.Join(file.Sync(), file.Close())
				}
			}
		})
	}
	workers.Wait()
	return cmp.Or(errs[:]...)
}

// chunkSize is the number of bytes that one query fetches.
const chunkSize = 1 << 20

// openSeedFile returns a reader of a file in the primary's SeedDir.
func openSeedFile(ctx context.Context, conn *pgconn.PgConn, name string) io.Reader {
	const binaryFormat = 1
	offset := 0
	return bufio.NewReaderSize(readerFunc(func(p []byte) (int, error) {
		query := fmt.Sprintf("SELECT pg_read_binary_file(%s, %d, %d, false)", client.QuoteLiteral(filepath.Join(SeedDir, name)), offset, len(p))
		result := conn.ExecParams(ctx, query, nil, nil, nil, []int16{binaryFormat}).Read()
		if result.Err != nil || len(result.Rows[0][0]) == 0 {
			return 0, cmp.Or(result.Err, io.EOF)
		}
		offset += len(result.Rows[0][0])
		return copy(p, result.Rows[0][0]), nil
	}), chunkSize)
}

type readerFunc func([]byte) (int, error)

func (read readerFunc) Read(p []byte) (int, error) { return read(p) }
