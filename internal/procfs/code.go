package procfs

import (
	"os"
	"strings"
)

// CodeFile is the program or a shared library of a process.
type CodeFile struct {
	Path string
	// Replaced is true if the file has been deleted or replaced since the process loaded it.
	Replaced bool
}

// CodeFiles returns the files whose code a process has loaded. It returns nothing if they are unknown.
func CodeFiles(pid int) []CodeFile {
	var text []byte
	asOwner(pid, func() (err error) {
		text, err = os.ReadFile(Path(pid, "maps"))
		return err
	})
	return parseCodeFiles(string(text))
}

func parseCodeFiles(maps string) (files []CodeFile) {
	for line := range strings.Lines(maps) {
		// The dynamic loader maps code privately. Code that a process generates is shared or has no file.
		head, path, hasFile := strings.Cut(strings.TrimSuffix(line, "\n"), " /")
		if hasFile && strings.Contains(head, " r-xp ") {
			path, replaced := strings.CutSuffix(path, " (deleted)")
			files = append(files, CodeFile{Path: "/" + path, Replaced: replaced})
		}
	}
	return files
}
