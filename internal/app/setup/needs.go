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

// problems collects the errors of independent checks or steps, for errors.Join.
type problems []error

// add accepts nil, which errors.Join ignores.
func (p *problems) add(err error) { *p = append(*p, err) }

func (p *problems) addf(format string, args ...any) { p.add(fmt.Errorf(format, args...)) }

// Libc returns the name and version of this host's C library, or "" if it is not glibc.
func (p Place) Libc(ctx context.Context) string {
	var version strings.Builder
	_ = p.Run(ctx, true, &version, "getconf", "GNU_LIBC_VERSION") // A failure prints no value.
	return strings.TrimSpace(version.String())
}

// CheckNeeds returns everything that this host lacks for a new node. It changes nothing.
func (p Place) CheckNeeds(ctx context.Context, n Needs) error {
	var found problems
	p.checkLocales(ctx, n.Locales, &found)
	if !n.Converting() {
		return errors.Join(found...)
	}
	found.add(p.CheckConvertible(ctx, n))
	// The empty server of a package may have the port, because it is stopped later.
	port := strconv.Itoa(n.Port)
	if checkPortFree(ctx, port) != nil && !p.isEmptyServer(ctx, p.socketDir(), port) {
		found.addf("port %s is in use; stop the server that uses it", port)
	}
	if isWitness := n.Major == 0; !isWitness {
		p.checkPlatform(ctx, n, &found)
		checkSoftware(ctx, n, &found)
		checkSpace(n, &found)
	}
	return errors.Join(found...)
}

func (p Place) checkLocales(ctx context.Context, locales []string, found *problems) {
	if len(locales) == 0 {
		return
	}
	var output strings.Builder
	if err := p.Run(ctx, true, &output, "locale", "-a"); err != nil {
		return // musl has no such program, and accepts every name.
	}
	// The program prints en_US.UTF-8 as en_US.utf8.
	normalize := func(text string) string { return strings.ToLower(strings.ReplaceAll(text, "-", "")) }
	installed := strings.Fields(normalize(output.String()))
	for _, locale := range locales {
		if !slices.Contains(installed, normalize(locale)) {
			found.addf("the locale %s is missing; install it", locale)
		}
	}
}

// CheckConvertible performs the checks of CheckNeeds that also apply to the existing server's host.
func (p Place) CheckConvertible(ctx context.Context, n Needs) error {
	var found problems
	if !p.Managed(ctx) {
		found.addf("systemd does not know %s; install the package of pghad", agentUnit)
	}
	traces := []string{
		p.File,
		p.path(caFile),
		n.DataDir + ".etcd/member",
		n.DataDir + ".pghad/" + statedir.StateFile,
	}
	for _, path := range traces {
		if _, err := os.Lstat(path); err == nil {
			found.addf("%s exists from an earlier node; run pghad reset, or rename it", path)
		}
	}
	checkAgentPorts(ctx, n, &found)
	for _, name := range n.Variables {
		if !p.maySetVariable(ctx, name) {
			found.addf("the server's service sets the variable %s; set it for pghad too, with systemctl edit pghad", name)
		}
	}
	return errors.Join(found...)
}

// checkAgentPorts verifies that the ports of the REST API and the embedded etcd are free.
func checkAgentPorts(ctx context.Context, n Needs, found *problems) {
	ports := []string{"8008"}
	if n.Store {
		ports = append(ports, clientPort, peerPort)
	}
	for _, port := range ports {
		listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", net.JoinHostPort(n.Address, port))
		if err != nil {
			found.addf("port %s is unavailable: %w", port, err)
			continue
		}
		_ = listener.Close()
	}
}

// maySetVariable reports whether the agent's unit sets a variable. Any environment file counts,
// because systemd does not show its content.
func (p Place) maySetVariable(ctx context.Context, name string) bool {
	if strings.Contains(p.Property(ctx, agentUnit, "Environment"), name+"=") {
		return true
	}
	return p.Property(ctx, agentUnit, "EnvironmentFiles") != ""
}

// checkPlatform verifies that this host can run a physical copy of the data.
func (p Place) checkPlatform(ctx context.Context, n Needs, found *problems) {
	if n.Arch != runtime.GOARCH {
		found.addf("the architecture is %s, but the data is from %s", runtime.GOARCH, n.Arch)
	}
	if libc := p.Libc(ctx); n.Libc != "" && n.Libc != libc {
		found.addf("the C library is %q, but the indexes were sorted by %q; use the same operating system release", libc, n.Libc)
	}
	if memory := procfs.Memory(os.DirFS("/")); memory < n.Memory {
		found.addf("shared_buffers needs %d MB, but the host has %d MB of memory", n.Memory>>20, memory>>20)
	}
}

// checkSoftware verifies that PostgreSQL and the programs and files that it uses are installed.
func checkSoftware(ctx context.Context, n Needs, found *problems) {
	for _, name := range slices.Sorted(maps.Keys(n.Programs)) {
		if !shell.Installed(ctx, name) {
			found.addf("the program %s is missing, which %s needs; install it", name, n.Programs[name])
		}
	}
	bin, _ := pgctl.ResolveBinDir(n.BinDir, n.Major) // Version fails too.
	if version, err := pgctl.Version(bin); err != nil || version/10000 != n.Major {
		found.addf("PostgreSQL %d is missing; install it in the same directory as on the first host", n.Major)
		return // Most of the files are relative to the binaries.
	}
	for _, name := range slices.Sorted(maps.Keys(n.Files)) {
		file := name
		if !filepath.IsAbs(name) {
			file = bin + "/" + name // Join would resolve ".." without regard to links.
		}
		if err := unix.Access(file, unix.R_OK); err != nil {
			found.addf("could not read %s, which %s needs: %w; install or copy it", filepath.Clean(file), n.Files[name], err)
		}
	}
}

// checkSpace verifies that the data directory and the tablespaces are unused and have enough room.
func checkSpace(n Needs, found *problems) {
	// Several directories may share a file system. The type of its device number varies by platform.
	neededOn := map[any]uint64{}
	for _, dir := range slices.Sorted(maps.Keys(n.Space)) {
		checkEmpty(n, dir, found)

		parent := existingParent(dir)
		free, _, err := durable.Space(parent)
		found.add(err)
		var status unix.Stat_t
		found.add(unix.Stat(parent, &status))
		neededOn[status.Dev] += n.Space[dir]
		if needed := neededOn[status.Dev]; free < needed {
			found.addf("%s needs %d MB, but %d MB is free", dir, needed>>20, free>>20)
		}
	}
}

// checkEmpty verifies that a directory holds no data, apart from what MakeRoom renames.
func checkEmpty(n Needs, dir string, found *problems) {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		found.addf("%w; give the directory to the user postgres", err)
	}
	if len(entries) == 0 {
		return
	}
	willBeRenamed := dir == n.DataDir && hasNoTables(dir)
	if !willBeRenamed {
		found.addf("%s contains data; stop its server and rename the directory", dir)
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
		renamed = n.DataDir + ".before-pghad"
		if err := p.renameStoppedData(ctx, n.DataDir, renamed); err != nil {
			return "", err
		}
	}
	dirs := slices.Sorted(maps.Keys(n.Space))
	dirs = append(dirs, n.DataDir+".pghad", n.DataDir+".etcd")
	return renamed, p.MakeDirs(dirs...)
}

// renameStoppedData renames a data directory, unless a server may be running in it.
func (p Place) renameStoppedData(ctx context.Context, from, to string) error {
	if pid, err := pgctl.Running(from); err != nil || pid != 0 {
		return fmt.Errorf("the server in %s %w; stop it", from, ErrRunning)
	}
	err := Rename(from, to)
	if errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EXDEV) { // a mount point, or a layer of an image
		return p.moveContent(ctx, from, to)
	}
	return err
}

// moveContent is the substitute for renaming a directory that cannot be renamed.
func (p Place) moveContent(ctx context.Context, from, to string) error {
	if err := p.MakeDirs(to); err != nil {
		return err
	}
	return p.Run(ctx, true, io.Discard, "sh", "-ec", `mv -n "$0"/* "$1"; rmdir "$0" || true`, from, to)
}

// MakeDirs creates directories for the node's user, who may be unable to write their parents.
func (p Place) MakeDirs(dirs ...string) error {
	var errs []error
	for _, dir := range dirs {
		if exists := existingParent(dir) == dir; exists {
			continue
		}
		err := within(dir, func() error { return p.makeDir(dir) })
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

func (p Place) makeDir(dir string) error {
	// A stricter umask would keep the user out of the parents that root creates.
	previous := unix.Umask(0o022)
	defer unix.Umask(previous)
	if err := os.MkdirAll(filepath.Dir(dir), 0o755); err != nil { //nolint:gosec // the user must reach dir
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	return os.Lchown(dir, p.Owner.uid, p.Owner.gid)
}

// Discard removes whatever New has written, which is necessary if New was interrupted.
func (p Place) Discard() error {
	names := slices.Collect(maps.Keys(nodeFiles))
	names = append(names, serverRootsFile, authorityKey, authorityPlan)
	names = append(names, filepath.Dir(authorityKey)) // The directory is empty by then.
	paths := []string{p.File}
	for _, name := range names {
		paths = append(paths, p.path(name))
	}
	var errs []error
	for _, path := range paths {
		err := within(path, func() error { return os.Remove(path) })
		if !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}
