package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
)

// Operators save the files that init writes, and restore them after a disaster. Those files are then
// the same as at the first start, so they must not be enough to create a cluster: an empty one would
// make the restore void and accept clients. The node also needs the permit, a file in the state
// directory that init creates and that the agent deletes once the cluster exists.

// PermitFile returns the path of the permit in a state directory.
func PermitFile(stateDir string) string { return filepath.Join(stateDir, "may-bootstrap") }

// WritePermit creates the permit, and the state directory if necessary. The returned function, which
// is never nil, removes both again.
func WritePermit(stateDir string) (undo func(), err error) {
	existing := existingParent(stateDir)
	undo = func() {
		for path := PermitFile(stateDir); path != existing; path = filepath.Dir(path) {
			_ = os.Remove(path) // A directory that contains other files is kept.
		}
	}
	err = os.MkdirAll(stateDir, 0o700)
	if err == nil {
		err = durable.WriteFile(PermitFile(stateDir), nil)
	}
	if err != nil {
		return undo, fmt.Errorf("could not allow this node to create the cluster: %w", err)
	}
	return undo, nil
}

// MayBootstrap reports whether the node is allowed to create its cluster.
func MayBootstrap(cfg *config.Config) bool {
	return cfg.Bootstrap && (len(Permits(cfg)) > 0 || !createdByInit(cfg))
}

// Permits returns the paths at which the node has a permit. The operator may have set
// postgres.state_dir after init, so the default state directory counts too.
func Permits(cfg *config.Config) []string {
	paths := []string{PermitFile(cfg.Postgres.StateDir), PermitFile(cfg.Postgres.DataDir + ".pghad")}
	return slices.DeleteFunc(slices.Compact(paths), func(path string) bool {
		_, err := os.Lstat(path)
		return err != nil
	})
}

// createdByInit reports whether the node trusts the CA that init or rotate ca has created for its
// cluster. That CA identifies the files of every release, and unlike a comment or a marker file, it
// cannot be lost when they are edited or copied, because the node does not run without it.
func createdByInit(cfg *config.Config) bool {
	for _, path := range []string{cfg.API.TLS.CAFile, cfg.DCS.TLS.CAFile} {
		text, err := os.ReadFile(path) //nolint:gosec // a file that the configuration names
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return true // It may be that CA.
		}
		if own, _ := splitByCluster(string(text), cfg.Cluster); own != "" {
			return true
		}
	}
	return false
}
