package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/shell"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/pg/pgctl"
)

// Needs describes what a host must provide to replace the primary. It contains no secrets. Its JSON
// is stored in join bundles.
type Needs struct {
	Locales []string `json:"locales,omitempty"`

	// The other fields are set only while an existing server is converted.
	Address string `json:"address,omitempty"`
	Port    int    `json:"port,omitempty"`
	Store   bool   `json:"store,omitempty"` // the cluster has an embedded etcd
	Major   int    `json:"major,omitempty"` // zero for a witness
	BinDir  string `json:"bin_dir,omitempty"`
	DataDir string `json:"data_dir,omitempty"`
	Arch    string `json:"arch,omitempty"`
	Libc    string `json:"libc,omitempty"` // empty unless the C library determines a sort order
	Memory  uint64 `json:"memory,omitempty"`
	// Space holds the bytes of the data directory and of each tablespace, by path.
	Space map[string]uint64 `json:"space,omitempty"`
	// Files and Programs map each name to its purpose. A relative file is in the binaries' directory.
	Files     map[string]string `json:"files,omitempty"`
	Programs  map[string]string `json:"programs,omitempty"`
	Variables []string          `json:"variables,omitempty"` // in the environment of the service
}

// Converting reports whether the cluster is being created from an existing server.
func (n Needs) Converting() bool { return n.Port != 0 }

// problems collects the reasons why a host is unsuitable.
type problems []error

func (p *problems) addf(wrong bool, format string, args ...any) {
	if wrong {
		*p = append(*p, fmt.Errorf(format, args...))
	}
}

// Libc returns the name and version of this host's C library, or "" if it is not glibc.
func (p Place) Libc(ctx context.Context) string {
	var version strings.Builder
	_ = p.Run(ctx, true, &version, "getconf", "GNU_LIBC_VERSION") // A failure prints no value.
	return strings.TrimSpace(version.String())
}

// CheckNeeds returns everything that this host lacks for a new node. It changes nothing.
func (p Place) CheckNeeds(ctx context.Context, n Needs) error {
	var found problems
	var installed strings.Builder
	spell := func(text string) string { return strings.ToLower(strings.ReplaceAll(text, "-", "")) }
	if len(n.Locales) > 0 && p.Run(ctx, true, &installed, "locale", "-a") == nil { // musl accepts every name
		for _, locale := range n.Locales {
			found.addf(!slices.Contains(strings.Fields(spell(installed.String())), spell(locale)), "the locale %s is missing; install it", locale)
		}
	}
	if !n.Converting() {
		return errors.Join(found...)
	}
	found = append(found, p.CheckConvertible(ctx, n))
	if port := strconv.Itoa(n.Port); checkPortFree(ctx, port) != nil {
		found.addf(!p.isEmptyServer(ctx, p.socketDir(), port), "port %s is in use; stop the server that uses it", port)
	}
	if n.Major != 0 {
		p.checkSoftware(ctx, n, &found)
		checkSpace(n, &found)
	}
	return errors.Join(found...)
}

// CheckConvertible performs the checks of CheckNeeds that also apply to the existing server's host.
func (p Place) CheckConvertible(ctx context.Context, n Needs) error {
	var found problems
	found.addf(!p.Managed(ctx), "systemd does not know %s; install the package of pghad", agentUnit)
	traces := []string{
		p.File,
		p.path(caFile),
		n.DataDir + ".etcd/member",
		n.DataDir + ".pghad/" + statedir.StateFile,
	}
	for _, path := range traces {
		_, err := os.Lstat(path)
		found.addf(err == nil, "%s exists from an earlier node; run pghad reset, or rename it", path)
	}
	for _, port := range []string{"8008", clientPort, peerPort} {
		listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort(n.Address, port))
		found.addf(err != nil && (n.Store || port == "8008"), "port %s is unavailable: %w", port, err)
		if err == nil {
			_ = listener.Close()
		}
	}
	for _, name := range n.Variables {
		set := strings.Contains(p.Property(ctx, agentUnit, "Environment"), name+"=") || p.Property(ctx, agentUnit, "EnvironmentFiles") != ""
		found.addf(!set, "the server's service sets the variable %s; set it for pghad too, with systemctl edit pghad", name)
	}
	return errors.Join(found...)
}

func (p Place) checkSoftware(ctx context.Context, n Needs, found *problems) {
	found.addf(n.Arch != runtime.GOARCH, "the architecture is %s, but the data is from %s", runtime.GOARCH, n.Arch)
	libc := p.Libc(ctx)
	found.addf(n.Libc != "" && n.Libc != libc, "the C library is %q, but the indexes were sorted by %q; use the same operating system release", libc, n.Libc)
	memory := procfs.Memory(os.DirFS("/"))
	found.addf(memory < n.Memory, "shared_buffers needs %d MB, but the host has %d MB of memory", n.Memory>>20, memory>>20)
	for _, name := range slices.Sorted(maps.Keys(n.Programs)) {
		found.addf(!shell.Installed(ctx, name), "the program %s is missing, which %s needs; install it", name, n.Programs[name])
	}
	bin, _ := pgctl.ResolveBinDir(n.BinDir, n.Major) // Version fails too.
	if version, err := pgctl.Version(bin); err != nil || version/10000 != n.Major {
		found.addf(true, "PostgreSQL %d is missing; install it in the same directory as on the first host", n.Major)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(n.Files)) {
		file := name
		if !filepath.IsAbs(name) {
			file = bin + "/" + name // Join would resolve ".." without regard to links.
		}
		err := unix.Access(file, unix.R_OK)
		found.addf(err != nil, "could not read %s, which %s needs: %w; install or copy it", filepath.Clean(file), n.Files[name], err)
	}
}

func checkSpace(n Needs, found *problems) {
	used := map[any]uint64{} // by file system
	for _, dir := range slices.Sorted(maps.Keys(n.Space)) {
		entries, err := os.ReadDir(dir)
		found.addf(err != nil && !errors.Is(err, fs.ErrNotExist), "%w; give the directory to the user postgres", err)
		found.addf(len(entries) > 0 && (dir != n.DataDir || !hasNoTables(dir)), "%s contains data; stop its server and rename the directory", dir)
		var status unix.Stat_t
		free, _, err := durable.Space(existingParent(dir))
		*found = append(*found, err, unix.Stat(existingParent(dir), &status))
		used[status.Dev] += n.Space[dir]
		found.addf(free < used[status.Dev], "%s needs %d MB, but %d MB is free", dir, used[status.Dev]>>20, free>>20)
	}
}

// existingParent returns dir, or else the closest directory above it that exists.
func existingParent(dir string) string {
	if _, err := os.Stat(dir); err != nil && dir != filepath.Dir(dir) { //nolint:gosec // the operator names the directory
		return existingParent(filepath.Dir(dir))
	}
	return dir
}

// hasNoTables reports whether dir is a data directory without a database, tablespace or relation from
// a user, like the one that a package creates. Built-in objects have numbers below 16384.
func hasNoTables(dir string) bool {
	var files []string
	for _, pattern := range []string{"base/*", "base/*/*", "pg_tblspc/*"} {
		more, _ := fs.Glob(os.DirFS(dir), pattern) // The patterns are valid.
		files = append(files, more...)
	}
	return len(files) > 0 && !slices.ContainsFunc(files, func(file string) bool {
		number, _ := strconv.Atoi(path.Base(file))
		return number >= 16384
	})
}

// MakeRoom prepares the directories for a replica of a converted server, after CheckNeeds. The replica
// uses the same paths, because the configuration of backup tools names them. MakeRoom returns the new
// name of the package's unused data directory, if that was in the way.
func (p Place) MakeRoom(ctx context.Context, n Needs) (renamed string, err error) {
	services, _ := DebianServices(n.DataDir, "")
	for _, s := range services {
		if err := p.retireService(ctx, s, n.DataDir); err != nil {
			return "", err
		}
	}
	if hasNoTables(n.DataDir) {
		if pid, err := pgctl.Running(n.DataDir); err != nil || pid != 0 {
			return "", fmt.Errorf("the server in %s %w; stop it", n.DataDir, ErrRunning)
		}
		renamed = n.DataDir + ".before-pghad"
		err := Rename(n.DataDir, renamed)
		if errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV) { // a mount point, or a layer of an image
			err = p.moveContent(ctx, n.DataDir, renamed)
		}
		if err != nil {
			return "", err
		}
	}
	return renamed, p.MakeDirs(append(slices.Sorted(maps.Keys(n.Space)), n.DataDir+".pghad", n.DataDir+".etcd")...)
}

// moveContent is the substitute for renaming a directory that cannot be renamed.
func (p Place) moveContent(ctx context.Context, from, to string) error {
	if err := p.MakeDirs(to); err != nil {
		return err
	}
	return p.Run(ctx, true, io.Discard, "sh", "-ec", `mv -n "$0"/* "$1"; rmdir "$0" || true`, from, to)
}

// MakeDirs creates directories for the node's user, who may be unable to write their parents.
func (p Place) MakeDirs(dirs ...string) (err error) {
	for _, dir := range dirs {
		if existingParent(dir) != dir {
			err = errors.Join(err, within(dir, func() error { return p.makeDir(dir) }))
		}
	}
	return err
}

func (p Place) makeDir(dir string) error {
	defer unix.Umask(unix.Umask(0o022))
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil { //nolint:gosec // the user must reach dir
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return os.Lchown(dir, p.Owner.uid, p.Owner.gid)
}

// Discard removes whatever New has written, which is necessary if New was interrupted.
func (p Place) Discard() (err error) {
	paths := []string{p.File}
	for _, name := range append(slices.Collect(maps.Keys(nodeFiles)), serverRootsFile, authorityKey, authorityPlan, filepath.Dir(authorityKey)) {
		paths = append(paths, p.path(name))
	}
	for _, path := range paths {
		if failed := within(path, func() error { return os.Remove(path) }); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}
