package testbed

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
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
	return filepath.Join(dir, programs[0]), nil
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
