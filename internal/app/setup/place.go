package setup

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
)

// DefaultFile is the configuration file that the packaged systemd unit reads.
const DefaultFile = "/etc/pghad.yaml"

// Place describes where a node's files are on this host, and the user that pghad and PostgreSQL run
// as.
type Place struct {
	File    string // the configuration file
	DataDir string // PostgreSQL's data directory; the default is under Owner.Home
	BinDir  string // the directory of PostgreSQL's binaries; the default is to search for them
	Owner   Owner

	unitDir string // replaces UnitDir in tests
}

// Owner is an operating system user.
type Owner struct {
	Name     string
	Home     string
	uid, gid int
	other    bool // root has started this process
}

// NewPlace returns a Place whose owner is postgres if the process runs as root, and otherwise the
// current user.
func NewPlace(file, dataDir string) (Place, error) {
	account, err := osuser.Current()
	if os.Geteuid() == 0 {
		if account, err = osuser.Lookup(osuser.Postgres); err != nil {
			return Place{}, errors.New("user postgres does not exist on this host; install PostgreSQL first (on Debian: apt install postgresql)")
		}
	}
	if err != nil {
		return Place{}, fmt.Errorf("could not determine the current user: %w", err)
	}
	if file, err = filepath.Abs(file); err != nil {
		return Place{}, fmt.Errorf("invalid configuration file path: %w", err)
	}
	if dataDir != "" && !filepath.IsAbs(dataDir) {
		return Place{}, fmt.Errorf("data directory %s must be an absolute path", dataDir)
	}
	// PostgreSQL and libpq read the socket directory, which is derived from this path, as a list.
	if strings.Contains(dataDir, ",") {
		return Place{}, fmt.Errorf("data directory %q must not contain a comma; choose another path", dataDir)
	}
	owner := Owner{account.Name, account.Home, account.UID, account.GID, osuser.Privileged()}
	return Place{File: file, DataDir: dataDir, Owner: owner}, nil
}

// Attributes returns the attributes that make a child process run as this user.
func (o Owner) Attributes() *syscall.SysProcAttr {
	if !o.other || os.Geteuid() != 0 {
		return nil
	}
	return &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(o.uid), Gid: uint32(o.gid)}} //nolint:gosec // user and group IDs fit in 32 bits
}

// Dir returns the directory for the node's certificates and passwords, such as /etc/pghad for
// /etc/pghad.yaml.
func (p Place) Dir() string {
	if ending := filepath.Ext(p.File); ending != "" {
		return strings.TrimSuffix(p.File, ending)
	}
	return p.File + ".d"
}

func (p Place) path(name string) string { return filepath.Join(p.Dir(), name) }

// socketDir returns psql's default socket directory if this node may use it, and otherwise an empty
// string. Only the node with the default configuration file may use that directory, so that the
// nodes on one host do not conflict.
func (p Place) socketDir() string {
	const usual = "/var/run/postgresql"
	info, err := os.Stat(usual)
	if p.File != DefaultFile || err != nil {
		return ""
	}
	if uid, _ := ownerOf(info); uid != p.Owner.uid {
		return ""
	}
	return usual
}

// ownerOf returns the user and group of a file, or -1 if they are unknown.
func ownerOf(info fs.FileInfo) (uid, gid int) {
	status, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return -1, -1
	}
	return int(status.Uid), int(status.Gid)
}

// dataDir returns the data directory of a new node.
func (p Place) dataDir(cluster string) string {
	return filepath.Clean(cmp.Or(p.DataDir, filepath.Join(p.Owner.Home, cluster)))
}

// witnessDir returns the state directory of a new witness, which holds all of its data.
func (p Place) witnessDir(cluster string) string {
	return filepath.Clean(cmp.Or(p.DataDir, p.dataDir(cluster)+".pghad"))
}

// fileSpec describes a file to write.
type fileSpec struct {
	path     string
	content  string
	mode     fs.FileMode
	root     bool      // owned by root instead of Place.Owner
	modified time.Time // the zero value means the current time
}

// errExists is wrapped by errors about a file that already exists. Nothing has been changed in that
// case.
var errExists = errors.New("already exists")

// create writes new files and creates their directories. After an error, it leaves none of them
// behind. The returned function removes them.
func (p Place) create(files []fileSpec) (undo func(), err error) {
	for _, file := range slices.Backward(files) { // Check the configuration file first; its name is the most helpful.
		if _, err := osuser.Access(file.path, os.Lstat); err == nil {
			return nil, fmt.Errorf("%s %w; nothing was changed", file.path, errExists)
		}
	}
	var made []string
	undo = func() {
		for _, path := range slices.Backward(made) {
			_ = osuser.AsRoot(func() error { return os.Remove(path) }) // A directory that contains other files is kept.
		}
	}
	for _, file := range files {
		if _, err := osuser.Access(filepath.Dir(file.path), os.Stat); errors.Is(err, fs.ErrNotExist) {
			made = append(made, filepath.Dir(file.path))
		}
		made = append(made, file.path)
		if err := p.replace(file); err != nil {
			undo()
			return nil, err
		}
	}
	return undo, nil
}

// replace creates or replaces a file atomically, and creates its directory.
func (p Place) replace(file fileSpec) error {
	return osuser.AsRoot(func() error { return p.write(file) })
}

func (p Place) write(file fileSpec) error {
	dir := filepath.Dir(file.path)
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		mode := fs.FileMode(0o755)
		if file.root && file.mode == 0o600 {
			mode = 0o700
		}
		if err := os.MkdirAll(dir, mode); err != nil {
			return err
		}
		if err := os.Chmod(dir, mode); err != nil { // Chmod overrides the umask.
			return err
		}
	}
	err := durable.WriteFile(file.path, []byte(file.content), func(out *os.File) error {
		var err error
		switch {
		case !p.Owner.other:
		case !file.root:
			err = out.Chown(p.Owner.uid, p.Owner.gid)
		case file.mode == 0o640:
			err = out.Chown(-1, p.Owner.gid)
		}
		if err != nil {
			return err
		}
		return out.Chmod(file.mode)
	})
	if err != nil {
		return err
	}
	return os.Chtimes(file.path, time.Time{}, file.modified)
}

// WritePrivate writes a new file that only the invoking user can read. Under sudo, that is the user
// who ran sudo.
func WritePrivate(path string, content []byte, env []string) error {
	if _, err := osuser.Access(path, os.Lstat); err == nil {
		return fmt.Errorf("%s %w; delete it if it is no longer needed (nothing was changed)", path, errExists)
	}
	owner := map[string]int{}
	for _, variable := range env {
		name, value, _ := strings.Cut(variable, "=")
		if id, err := strconv.Atoi(value); err == nil {
			owner[name] = id
		}
	}
	uid, sudo := owner["SUDO_UID"]
	p := Place{Owner: Owner{uid: uid, gid: owner["SUDO_GID"], other: sudo && osuser.Privileged()}}
	return p.replace(fileSpec{path: path, content: string(content), mode: 0o600})
}

// WriteSystemFile creates or replaces a file that belongs to root and that everyone can read.
func (p Place) WriteSystemFile(path, content string) error {
	return p.replace(fileSpec{path: path, content: content, mode: 0o644, root: true})
}

// WriteServerFile creates or replaces a file that belongs to the node's user.
func (p Place) WriteServerFile(path, content string, mode fs.FileMode) error {
	return within(path, func() error { return p.write(fileSpec{path: path, content: content, mode: mode}) })
}

// Rename renames a file within its directory, unless it is missing.
func Rename(path, to string) error {
	return within(path, func() error {
		if err := os.Rename(path, to); errors.Is(err, fs.ErrNotExist) {
			return nil
		} else if err != nil {
			return err
		}
		return durable.SyncDir(filepath.Dir(path))
	})
}

// within runs work, which must not follow a link at path, with the rights for the directory of path.
func within(path string, work func() error) error {
	_, err := osuser.Access(filepath.Dir(path), func(string) (bool, error) { return true, work() })
	return err
}
