// Package module builds and installs pghad_hold, the PostgreSQL module that keeps a canceled commit
// waiting until it is replicated. The package contains the module's source, so that it is available to
// programs from go install and go get.
package module

import (
	"cmp"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

//go:embed pghad_hold.c
var source string

// Install compiles the module for the PostgreSQL binaries in binDir, and puts it into their library
// directory, which usually requires root. It returns the path of the module. It needs the server's
// headers and a C compiler, which is $CC or cc. Running servers keep the build that they have loaded.
func Install(ctx context.Context, binDir string) (string, error) {
	tools, err := findTools(ctx, binDir)
	if err != nil {
		return "", err
	}
	if missing := tools.missing(); missing != nil {
		return "", fmt.Errorf("could not build the module: %w; run %s", missing, tools.packageCommand())
	}
	// A server that has loaded the module would crash if its file were overwritten in place.
	built, err := os.CreateTemp(tools.libDir, ".pghad_hold-*")
	if err != nil {
		return "", fmt.Errorf("could not install the module: %w; run the command with sudo", err)
	}
	defer os.Remove(built.Name()) //nolint:errcheck // it no longer exists after the rename
	if err := built.Close(); err != nil {
		return "", fmt.Errorf("could not install the module: %w", err)
	}
	if err := tools.compile(ctx, built.Name()); err != nil {
		return "", err
	}
	path := filepath.Join(tools.libDir, "pghad_hold.so")
	if err := publish(built.Name(), path); err != nil {
		return "", fmt.Errorf("could not install the module: %w", err)
	}
	return path, nil
}

// Prerequisites returns the command that installs what [Install] lacks on this host, or "" if it lacks
// nothing.
func Prerequisites(ctx context.Context, binDir string) string {
	tools, err := findTools(ctx, binDir)
	if err != nil || tools.missing() == nil {
		return ""
	}
	return tools.packageCommand()
}

// tools describes how to build the module for one PostgreSQL installation.
type tools struct {
	compiler string
	major    string
	// The following fields are empty if the installation lacks pg_config.
	headers, publicHeaders, libDir string
}

func findTools(ctx context.Context, binDir string) (tools, error) {
	t := tools{compiler: cmp.Or(os.Getenv("CC"), "cc")}
	version, err := exec.CommandContext(ctx, filepath.Join(binDir, "postgres"), "--version").Output() //nolint:gosec // the user's installation
	if err != nil {
		return t, fmt.Errorf("could not find PostgreSQL in %s: %w", binDir, err)
	}
	var major int
	if _, err := fmt.Sscanf(string(version), "postgres (PostgreSQL) %d", &major); err != nil {
		return t, fmt.Errorf("could not parse the version %q: %w", version, err)
	}
	t.major = fmt.Sprint(major)
	paths, err := exec.CommandContext(ctx, filepath.Join(binDir, "pg_config"), "--includedir-server", "--includedir", "--pkglibdir").Output() //nolint:gosec // as above
	if errors.Is(err, os.ErrNotExist) {                                                                                                       // Some distributions ship it with the headers.
		return t, nil
	}
	lines := strings.Split(strings.TrimSpace(string(paths)), "\n")
	if err != nil || len(lines) != 3 {
		return t, fmt.Errorf("could not run pg_config in %s: %w", binDir, cmp.Or(err, errors.New("unexpected output")))
	}
	t.headers, t.publicHeaders, t.libDir = lines[0], lines[1], lines[2]
	return t, nil
}

// missing returns an error that names the first missing prerequisite, or nil.
func (t tools) missing() error {
	if _, err := exec.LookPath(t.compiler); err != nil {
		return fmt.Errorf("there is no C compiler ($CC, or else cc): %w", err)
	}
	if _, err := os.Stat(filepath.Join(t.headers, "postgres.h")); t.headers == "" || err != nil {
		return fmt.Errorf("the server headers of PostgreSQL %s are not installed", t.major)
	}
	return nil
}

func (t tools) packageCommand() string {
	if _, err := exec.LookPath("dnf"); err == nil {
		return "sudo dnf install -y gcc postgresql" + t.major + "-devel"
	}
	return "sudo apt-get install -y gcc libc6-dev postgresql-server-dev-" + t.major
}

// compile calls the compiler itself, because PGXS needs the toolchain that built the server.
func (t tools) compile(ctx context.Context, output string) error {
	stubs, err := os.MkdirTemp("", "pghad-module-")
	if err != nil {
		return fmt.Errorf("could not build the module: %w", err)
	}
	defer os.RemoveAll(stubs) //nolint:errcheck // a temporary directory
	// The headers of conda-forge's builds include this file, which current versions of glibc lack.
	if err := os.WriteFile(filepath.Join(stubs, "xlocale.h"), nil, 0o600); err != nil {
		return fmt.Errorf("could not build the module: %w", err)
	}
	cmd := exec.CommandContext(ctx, t.compiler, //nolint:gosec // the user's compiler
		"-shared", "-fPIC", "-O2", "-fno-strict-aliasing", "-fwrapv", "-D_GNU_SOURCE",
		"-isystem", t.headers, "-idirafter", t.publicHeaders, "-idirafter", stubs, "-o", output, "-x", "c", "-")
	cmd.Stdin = strings.NewReader(source)
	if messages, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("could not compile the module with %s: %w\n%s", t.compiler, err, messages)
	}
	return nil
}

// publish makes a file durable and readable for PostgreSQL, and then renames it.
func publish(built, path string) error {
	file, err := os.Open(built) //nolint:gosec // created by Install
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // opened read-only
	if err := file.Chmod(0o644); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	return os.Rename(built, path)
}
