package testbed

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// Build builds commands of this module (pghad, pghad-guard) into dir and returns the path of the
// first one. If PGHAD_TEST_PROGRAMS names a directory with the built commands, Build copies them
// instead, so that a run of the whole suite links them only once.
func Build(ctx context.Context, dir string, programs ...string) (string, error) {
	for _, name := range programs {
		cmd := exec.CommandContext(ctx, "go", "build", "-o", filepath.Join(dir, name), "github.com/pghad/pghad/cmd/"+name) //nolint:gosec // our own programs
		if built := os.Getenv("PGHAD_TEST_PROGRAMS"); built != "" {
			cmd = exec.CommandContext(ctx, "cp", filepath.Join(built, name), dir) //nolint:gosec // our own programs
		}
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0") // as in release builds
		if output, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("build %s: %w: %s", name, err, output)
		}
	}
	return filepath.Join(dir, programs[0]), BuildModules(ctx, filepath.Join(dir, "modules"))
}

// BuildModules builds the PostgreSQL module into dir/MAJOR, for the installed versions whose headers are
// on this host.
func BuildModules(ctx context.Context, dir string) error {
	cmd := exec.CommandContext(ctx, "sh", "-c", `"$(dirname "$(go env GOMOD)")/scripts/module" --offline "$0"`, dir) //nolint:gosec // our own script
	if built := os.Getenv("PGHAD_TEST_PROGRAMS"); built != "" {
		cmd = exec.CommandContext(ctx, "cp", "-r", filepath.Join(built, "modules")+"/.", dir) //nolint:gosec // our own files
	}
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the PostgreSQL module: %w: %s", err, output)
	}
	return nil
}

// IsolateBuilder is like Isolate, for a process that calls Build later. It downloads the required
// modules first, because an isolated process has no network access.
func IsolateBuilder(ctx context.Context) error {
	if Isolated() {
		return nil
	}
	cmd := exec.CommandContext(ctx, "go", "list", "-deps", "-f", "", "github.com/pghad/pghad/cmd/pghad", "github.com/pghad/pghad/cmd/pghad-guard")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("download pghad's modules: %w: %s", err, out)
	}
	return Isolate()
}

// LastRelease is the only commit whose nodes can run in one cluster with those of this commit.
// scripts/prove reads this line.
const LastRelease = "2d7d318b"

// BuildRelease builds pghad from a commit in this repository's history, for a package in
// internal/test/integration.
func BuildRelease(tb testing.TB, released string) string {
	tb.Helper()
	dir := Dir(tb)
	source, binary := filepath.Join(dir, "source"), filepath.Join(dir, "pghad")
	if err := os.Mkdir(source, 0o700); err != nil {
		tb.Fatal(err)
	}
	run := func(dir string, command ...string) error {
		cmd := exec.CommandContext(tb.Context(), command[0], command[1:]...) //nolint:gosec // fixed programs
		cmd.Dir = dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%v: %w: %s", command, err, out)
		}
		return nil
	}
	archive := filepath.Join(dir, "source.tar")
	if err := run("../../../..", "git", "archive", "-o", archive, released); err != nil {
		Skipf(tb, "repository history with commit %s: %v", released, err)
	}
	if err := run(source, "tar", "-xf", archive); err != nil {
		tb.Fatal(err)
	}
	if err := run(source, "go", "build", "-buildvcs=false", "-o", binary, "./cmd/pghad"); err != nil {
		tb.Fatal(err)
	}
	return binary
}

// ProvideModule puts the commit module beside the running test binary, for a test whose agents run in
// that binary. It lets PostgreSQL's user enter the go command's temporary directory.
func ProvideModule(tb testing.TB) {
	tb.Helper()
	if err := provideModule(); err != nil {
		tb.Fatal(err)
	}
}

var provideModule = sync.OnceValue(func() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	dir := filepath.Dir(self)
	if output, err := exec.Command("chmod", "o+x", dir, filepath.Dir(dir)).CombinedOutput(); err != nil { //nolint:gosec // our own directories
		return fmt.Errorf("could not open the test's directory to PostgreSQL: %w: %s", err, output)
	}
	return BuildModules(context.Background(), filepath.Join(dir, "modules"))
})

// CopyPostgres returns the binary directory of a private copy of PostgreSQL that has the server headers,
// but no commit module.
func CopyPostgres(tb testing.TB) string {
	tb.Helper()
	bin := NeedPostgres(tb)
	if _, err := os.Stat("/usr/lib/pghad"); err == nil {
		Skipf(tb, "the package of pghad provides the commit module for every copy of PostgreSQL")
	}
	// PostgreSQL finds its other directories relative to the binaries. The headers come from the cache of
	// scripts/module unless they are installed.
	const script = `root=$0 config=$1/pg_config
		place() { mkdir -p "$root$(dirname "$1")"; }
		for dir in "$1" "$("$config" --pkglibdir)"; do place "$dir"; cp -a "$dir" "$root$dir"; done
		rm -f "$root$dir/pghad_hold.so"
		dir=$("$config" --sharedir); place "$dir"; ln -s "$dir" "$root$dir"
		dir=$("$config" --includedir-server); place "$dir"
		test -e "$dir/postgres.h" && from=$dir || from=$(echo "$(dirname "$(go env GOMOD)")"/.cache/module/*/debian"$dir")
		test -e "$from/postgres.h"; ln -s "$from" "$root$dir"`
	root := Dir(tb)
	if output, err := exec.CommandContext(tb.Context(), "sh", "-exc", script, root, bin).CombinedOutput(); err != nil { //nolint:gosec // our own script
		tb.Fatalf("could not copy PostgreSQL and its headers: %v: %s", err, output)
	}
	return root + bin
}
