package setup

import (
	"context"
	"debug/elf"
	"errors"
	"fmt"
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
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/procfs"
)

// Needs describes what a host must provide to replace the primary. It contains no secrets. Its JSON
// is stored in join bundles.
type Needs struct {
	Locales []string `json:"locales,omitempty"`
	Limits  Limits   `json:"limits,omitempty"`

	// The other fields are set only while an existing server is converted.
	Address string `json:"address,omitempty"`
	Port    int    `json:"port,omitempty"`
	Store   bool   `json:"store,omitempty"` // the cluster has an embedded etcd
	Major   int    `json:"major,omitempty"` // zero for a witness
	BinDir  string `json:"bin_dir,omitempty"`
	DataDir string `json:"data_dir,omitempty"`
	Arch    string `json:"arch,omitempty"`
	Libc    string `json:"libc,omitempty"` // empty unless the C library determines a sort order
	// CodePointLibc is like Libc, for the locale C.UTF-8.
	CodePointLibc string `json:"code_point_libc,omitempty"`
	ICU           string `json:"icu,omitempty"` // the library's name, if it determines a sort order
	Memory        uint64 `json:"memory,omitempty"`
	// Space holds the bytes of the data directory and of each tablespace, by path.
	Space map[string]uint64 `json:"space,omitempty"`
	// Files and Programs map each name to its purpose. A relative file is in the binaries' directory.
	Files     map[string]string `json:"files,omitempty"`
	Programs  map[string]string `json:"programs,omitempty"`
	Variables []string          `json:"variables,omitempty"` // in the environment of the service
	Writable  []string          `json:"writable,omitempty"`  // directories
	// Parameters holds the settings that a start depends on, and that cannot be secret.
	Parameters map[string]string `json:"parameters,omitempty"`
	// Peers holds the other nodes' endpoints. The value is true if something listens there now.
	Peers map[string]bool `json:"peers,omitempty"`
	// Caller is the address of a host that is connecting to this node's endpoints; see WhileCalling.
	Caller string `json:"caller,omitempty"`
}

// Converting reports whether the cluster is being created from an existing server.
func (n Needs) Converting() bool { return n.Port != 0 }

// binDir returns the directory of PostgreSQL's binaries on this host, or "" if they are missing.
func (n Needs) binDir() string {
	dir, _ := bindir.Resolve(n.BinDir, n.Major)
	return dir
}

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
	found.add(p.CheckNoNode(n.DataDir))
	found.add(p.CheckConvertible(ctx, n))
	// The empty server of a package may have the port, because it is stopped later.
	port := strconv.Itoa(n.Port)
	if checkPortFree(ctx, port) != nil && !p.isEmptyServer(ctx, p.socketDir(), port) {
		found.addf("port %s is in use; stop the server that uses it", port)
	}
	checkConnections(ctx, n, &found)
	if isWitness := n.Major == 0; !isWitness {
		p.checkPlatform(ctx, n, &found)
		checkSpace(n, &found)
		_, err := p.ServicesFor(ctx, n.DataDir, "")
		found.add(err)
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

// CheckNoNode verifies that the host has no files of a node.
func (p Place) CheckNoNode(dataDir string) error {
	var found problems
	traces := []string{
		p.File,
		p.path(caFile),
		dataDir + ".etcd/member",
		dataDir + ".pghad/" + statedir.StateFile,
	}
	for _, path := range traces {
		if _, err := os.Lstat(path); err == nil {
			found.addf("%s exists from an earlier node; %s", path, p.startOver())
		}
	}
	return errors.Join(found...)
}

// CheckConvertible performs the checks of CheckNeeds that also apply to the existing server's host.
func (p Place) CheckConvertible(ctx context.Context, n Needs) error {
	if !p.Managed(ctx) {
		return fmt.Errorf("systemd does not know %s; install the package of pghad", agentUnit)
	}
	var found problems
	for _, endpoint := range n.agentEndpoints() {
		listener, err := (&net.ListenConfig{}).Listen(ctx, "tcp", endpoint)
		if err != nil {
			found.addf("%s is unavailable: %w", endpoint, err)
			continue
		}
		_ = listener.Close()
	}
	for _, name := range n.Variables {
		if !p.maySetVariable(ctx, name) {
			found.addf("the server's service sets the variable %s; set it for pghad too, with systemctl edit pghad", name)
		}
	}
	if isWitness := n.Major == 0; !isWitness {
		found.add(p.rehearse(ctx, n))
	}
	return errors.Join(found...)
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
	const otherOrder = "%s is %q, but the indexes were sorted by %q; use the same operating system release"
	libc := p.Libc(ctx)
	switch {
	case n.Libc != "" && n.Libc != libc:
		found.addf(otherOrder, "the C library", libc, n.Libc)
	case n.CodePointLibc != "" && !sameCodePointOrder(libc, n.CodePointLibc):
		found.addf(otherOrder, "the C library", libc, n.CodePointLibc)
	}
	if icu := ICUOf(n.binDir()); n.ICU != "" && n.ICU != icu {
		found.addf(otherOrder, "PostgreSQL's ICU library", icu, n.ICU)
	}
	if memory := procfs.Memory(os.DirFS("/")); memory < n.Memory {
		found.addf("shared_buffers needs %d MB, but the host has %d MB of memory", n.Memory>>20, memory>>20)
	}
}

// sameCodePointOrder reports whether two C libraries sort the locale C.UTF-8 alike. It is part of glibc
// only since version 2.35. Before that, distributions added their own, with different orders.
func sameCodePointOrder(a, b string) bool {
	isStandard := func(libc string) bool {
		minor, _ := strconv.Atoi(strings.TrimPrefix(libc, "glibc 2.")) // Any other library gives zero.
		return minor >= 35
	}
	return a == b || isStandard(a) && isStandard(b)
}

// ICUOf returns the ICU library that the binaries in a directory use, or "". Its name has the version.
func ICUOf(binDir string) string {
	program, err := elf.Open(filepath.Join(binDir, "postgres"))
	if err != nil {
		return ""
	}
	defer program.Close()                       //nolint:errcheck // the file is only read
	libraries, _ := program.ImportedLibraries() // A static program has none.
	for _, library := range libraries {
		if strings.HasPrefix(library, "libicui18n.") {
			return library
		}
	}
	return ""
}

// checkSoftware verifies that PostgreSQL and the programs and files that it uses are installed.
func checkSoftware(ctx context.Context, n Needs, found *problems) {
	for _, name := range slices.Sorted(maps.Keys(n.Programs)) {
		if !shell.Installed(ctx, name) {
			found.addf("the program %s is missing, which %s needs; install it", name, n.Programs[name])
		}
	}
	bin := n.binDir()
	if version, err := bindir.Version(bin); err != nil || version/10000 != n.Major {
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

// checkEmpty verifies that a directory holds no data, apart from what makeRoom renames.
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
	if _, err := os.Stat(dir); err != nil && dir != filepath.Dir(dir) {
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
