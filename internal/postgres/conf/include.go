package conf

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
)

// maxIncludes is PostgreSQL's limit on the nesting depth of included files.
const maxIncludes = 10

// Expanded is a PostgreSQL configuration file with its includes expanded.
type Expanded struct {
	Text  string   // the content, with each include line replaced by the included file
	Files []string // the files that were read, starting with the top-level file
	dirs  []string // include_dir directories, including empty ones
	// missing lists the required includes that do not exist.
	missing []string
}

// ReadExpanded reads a configuration file and its includes. A missing file is treated as empty. The
// line that includes the managed settings is omitted.
func ReadExpanded(path string) (Expanded, error) {
	var expanded Expanded
	_, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return expanded, nil
	}
	var b strings.Builder
	err = expanded.read(&b, path, 0)
	expanded.Text = b.String()
	return expanded, err
}

func (w *Expanded) read(b *strings.Builder, path string, depth int) error {
	if depth > maxIncludes {
		return &pg.FaultError{Kind: pg.ErrParameter, Path: path, Err: errors.New("includes are nested too deeply"), Remedy: "remove an include"}
	}
	text, err := os.ReadFile(path) //nolint:gosec // the path comes from the user's configuration
	if err != nil {
		return host.FileFault(path, err)
	}
	w.Files = append(w.Files, path)
	for line := range strings.Lines(string(text)) {
		if includesManaged.MatchString(line) {
			continue
		}
		name, value := SplitSetting(line)
		included, err := w.included(filepath.Dir(path), name, value)
		if err != nil {
			return err
		}
		if included == nil {
			b.WriteString(strings.TrimSuffix(line, "\n") + "\n")
			continue
		}
		for _, file := range included {
			fmt.Fprintf(b, "# From %s:\n", file)
			if err := w.read(b, file, depth+1); err != nil {
				return err
			}
		}
	}
	return nil
}

// included returns the files that an include directive refers to, or nil if the setting is not an
// include directive. Relative paths are resolved against dir, the directory of the including file.
func (w *Expanded) included(dir, name, value string) ([]string, error) {
	path := resolve(dir, value)
	switch name {
	case "include", "include_if_exists":
		exists, err := host.Exists(path)
		if err == nil && exists {
			return []string{path}, nil
		}
		if name == "include" {
			w.missing = append(w.missing, path)
		}
		return []string{}, err
	case "include_dir":
		w.dirs = append(w.dirs, path)
		return filesToInclude(path)
	}
	return nil, nil
}

// filesToInclude returns the files that include_dir reads, in order. After a success, the result is
// not nil.
func filesToInclude(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, host.FileFault(dir, err)
	}
	files := []string{}
	for _, entry := range entries {
		if name := entry.Name(); strings.HasSuffix(name, ".conf") && !strings.HasPrefix(name, ".") {
			files = append(files, filepath.Join(dir, name))
		}
	}
	return files, nil
}

// resolve returns the path of a file that a configuration file in dir refers to.
func resolve(dir, name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(dir, name)
}

// WithAbsoluteIncludes returns a configuration from the directory dir in a form that includes the same
// files from any other directory.
func WithAbsoluteIncludes(text, dir string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		name, path := SplitSetting(line)
		isInclude := name == "include" || name == "include_if_exists" || name == "include_dir"
		if isInclude && !filepath.IsAbs(path) {
			line = Setting{name, resolve(dir, path)}.String()
		}
		b.WriteString(line)
	}
	return b.String()
}

// Complete returns an error if a required include file does not exist. The argument names one file
// that may be missing, because it is about to be written.
func (w *Expanded) Complete(later string) error {
	for _, path := range w.missing {
		if path != later {
			return &fs.PathError{Op: "include", Path: path, Err: fs.ErrNotExist}
		}
	}
	return nil
}

// Leaves reports whether any part of the configuration is outside dir.
func (w *Expanded) Leaves(dir string) bool {
	for _, path := range append(w.dirs, w.Files...) {
		if !host.Within(path, dir) {
			return true
		}
	}
	return false
}

// Value returns the last value assigned to a setting, or "" if it is not set.
func (w *Expanded) Value(name string) (value string) {
	for line := range strings.Lines(w.Text) {
		if found, text := SplitSetting(line); found == name {
			value = text
		}
	}
	return value
}

// locationParameters specify file locations that do not apply under pghad. The first three
// follow from the data directory, and Debian's stats_temp_directory exists only if Debian's scripts
// create it after each boot.
var locationParameters = []string{dataDirectory, "hba_file", "ident_file", "stats_temp_directory"}

// IsLocation reports whether a parameter is one of locationParameters.
func IsLocation(name string) bool { return slices.Contains(locationParameters, name) }

// DataDirOf returns the data_directory setting of a configuration file, or "" if it is not set.
func DataDirOf(configFile string) (string, error) {
	expanded, err := ReadExpanded(configFile)
	if err != nil {
		return "", fmt.Errorf("could not read configuration file %s: %w", configFile, err)
	}
	dir := expanded.Value(dataDirectory)
	if dir == "" {
		return "", nil
	}
	return filepath.Clean(dir), nil
}

// WithoutLocations returns the configuration with locationParameters and any additionally named
// settings commented out.
func WithoutLocations(text string, others ...string) string {
	return CommentOut(text, slices.Concat(locationParameters, others)...)
}

const disabledPrefix = "# Disabled by pghad: "

// CommentOut returns the configuration with the named settings commented out.
func CommentOut(text string, names ...string) string {
	var b strings.Builder
	for line := range strings.Lines(text) {
		if name, _ := SplitSetting(line); slices.Contains(names, name) {
			b.WriteString(disabledPrefix)
		}
		b.WriteString(line)
	}
	return b.String()
}
