package repo

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// module is the import path that the rules abbreviate as ".".
const module = "github.com/pghad/pghad"

// listed holds the fields of go list's output that the rules need.
type listed struct {
	ImportPath string   `json:"ImportPath"`
	Name       string   `json:"Name"`
	Dir        string   `json:"Dir"`
	GoFiles    []string `json:"GoFiles"`
	Imports    []string `json:"Imports"` // direct, without tests
	Deps       []string `json:"Deps"`    // direct and indirect, without tests
}

// root returns the module's directory. It also reads all subdirectories, because go test
// invalidates cached results only for files that the test process itself opened, not for those that
// go list opened.
func root(t *testing.T) string {
	t.Helper()
	top, err := filepath.Abs(filepath.Join("..", "..", ".."))
	require.NoError(t, err)
	err = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // The entry was removed during the walk.
		}
		if err == nil && entry.IsDir() && path != top && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "bin") {
			return fs.SkipDir
		}
		return err
	})
	require.NoError(t, err)
	return top
}

// list returns all packages of the module as built for goos, sorted by import path. It includes
// packages that do not compile.
func list(t *testing.T, goos string) []listed {
	t.Helper()
	out := runGo(t, goos, "list", "-e", "-json=ImportPath,Name,Dir,GoFiles,Imports,Deps", "./...")
	var packages []listed
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listed
		err := decoder.Decode(&p)
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		packages = append(packages, p)
	}
	require.NotEmpty(t, packages)
	return packages
}

// runGo runs a go command in the module's root for goos on amd64 without cgo, so that the output is
// the same on every host.
func runGo(t *testing.T, goos string, args ...string) []byte {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = root(t)
	cmd.Env = append(os.Environ(), "GOOS="+goos, "GOARCH=amd64", "CGO_ENABLED=0", "GOWORK=off", "PWD="+cmd.Dir)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "go %s\n%s", strings.Join(args, " "), &stderr)
	return out
}
