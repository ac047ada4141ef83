package major

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// SeedDir is a directory in the data directory of an upgraded primary. It holds every file of the
// new data that pg_upgrade did not link from the old data. These are the only files that a replica
// needs in addition to its old data. Base backups skip the directory.
const SeedDir = host.SeedDir

// The files in SeedDir.
const (
	seedList = "list.json" // lists the contents of the new data
	// seedArchive holds the contents of all files, one after another. Clients are waiting, and one file
	// is much faster to write, sync and fetch than a thousand.
	seedArchive = "files"
)

// seed is the content of seedList.
type seed struct {
	// System and Checkpoint identify the old data at its shutdown. Only a replica that stopped at the
	// same checkpoint has the same files.
	System     string   `json:"system_id"`
	Checkpoint pg.LSN   `json:"checkpoint"`
	Dirs       []string `json:"dirs"`
	Files      []string `json:"files"`
	// Unchanged is false if an earlier release has written the seed without Upgrade.CheckUnchanged.
	Unchanged bool    `json:"unchanged"`
	Sizes     []int64 `json:"sizes"` // of each file in seedArchive
	Links     []link  `json:"links"`
}

// link is a file that the new data shares with the old data.
type link struct {
	New  string `json:"new"`
	Old  string `json:"old"`
	Size int64  `json:"size"`
	// Unused is the length of the empty pages at the end of the file. A primary extends a table by
	// many pages at once without writing WAL, so a replica's file can be shorter.
	Unused int64 `json:"unused,omitempty"`
}

// Seed creates SeedDir in a data directory that pg_upgrade --link has built from oldDir. The new
// data must not have been started, except in single-user mode. The linked files must not have changed
// since the shutdown; see Upgrade.CheckUnchanged. The ended argument is the old server's last
// checkpoint before the upgrade. The caller must supply it because pg_upgrade starts that server again.
func Seed(dataDir, oldDir, userName string, ended pg.LSN) error {
	user, err := host.LookupUser(userName)
	if err != nil {
		return err
	}
	dir := filepath.Join(dataDir, SeedDir)
	if err := user.RemoveAll(dir); err != nil {
		return err
	}
	control, err := datadir.ReadControl(oldDir)
	if errors.Is(err, fs.ErrNotExist) { // pg_upgrade renamed it
		control, err = datadir.ReadControlFile(datadir.ControlPath(oldDir) + ".old")
	}
	if err != nil {
		return fmt.Errorf("could not read the control file of the old data: %w", err)
	}
	old, err := relationFiles(oldDir)
	if err != nil {
		return err
	}
	s := seed{System: control.SystemID(), Checkpoint: ended, Unchanged: true}
	if err := user.MakeDir(dir, 0o700); err != nil {
		return err
	}
	archive, err := os.OpenFile(filepath.Join(dir, seedArchive), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //nolint:gosec // a file in the data directory
	if err != nil {
		return err
	}
	err = walkData(dataDir, func(name string, info fs.FileInfo) error {
		if info.IsDir() {
			s.Dirs = append(s.Dirs, name)
		}
		if !info.Mode().IsRegular() { // Like a base backup, the seed omits the user's links.
			return nil
		}
		path := filepath.Join(dataDir, name)
		if from, linked := old[idOf(info)]; linked {
			used, err := usedSize(path)
			s.Links = append(s.Links, link{New: name, Old: from.name, Size: info.Size(), Unused: info.Size() - used})
			return err
		}
		size, err := appendFile(archive, path)
		s.Files = append(s.Files, name)
		s.Sizes = append(s.Sizes, size)
		return err
	})
	if err == nil {
		err = archive.Sync()
	}
	if err == nil {
		err = user.Own(archive.Name())
	}
	if err := errors.Join(err, archive.Close()); err != nil {
		return fmt.Errorf("could not save the files that replicas need: %w", err)
	}
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return user.WriteFile(filepath.Join(dir, seedList), text)
}

// appendFile copies a file, which may be changing, and returns the number of bytes.
func appendFile(to io.Writer, path string) (int64, error) {
	source, err := os.Open(path) //nolint:gosec // a file in the data directory
	if err != nil {
		return 0, err
	}
	defer source.Close() //nolint:errcheck // read only
	return io.Copy(to, source)
}

// usedSize returns the size of a relation file without the pages at its end that hold no data and
// were never written to the WAL.
func usedSize(path string) (int64, error) {
	const pageSize, lowerAt, headerSize = 8192, 12, 24
	file, err := os.Open(path) //nolint:gosec // a file in the data directory
	if err != nil {
		return 0, err
	}
	defer file.Close() //nolint:errcheck // read only
	size, err := file.Seek(0, io.SeekEnd)
	for header := make([]byte, headerSize); err == nil && size >= pageSize; size -= pageSize {
		_, err = file.ReadAt(header, size-pageSize)
		hasLSN := binary.NativeEndian.Uint64(header) != 0
		hasItems := binary.NativeEndian.Uint16(header[lowerAt:]) > headerSize
		if hasLSN || hasItems {
			break
		}
	}
	return size, err
}
