package process

import (
	"path/filepath"
	"slices"

	"github.com/pghad/pghad/internal/procfs"
)

// RunsReplacedCode reports whether a postmaster's program or one of its libraries has been replaced on
// disk. Only then can a restart change what sessions are able to load, because each session is a copy
// of the postmaster that reads its other libraries from disk.
func RunsReplacedCode(postmaster int) bool {
	return slices.ContainsFunc(procfs.CodeFiles(postmaster), func(file procfs.CodeFile) bool {
		// Every upgrade of pghad replaces its own module, and no other library depends on that one.
		return file.Replaced && filepath.Base(file.Path) != "pghad_hold.so"
	})
}
