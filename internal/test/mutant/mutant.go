// Package mutant injects defects into the code under test. Each patch file in a testdata directory
// is one defect, which is compiled in with go's -overlay flag. Running a test against the mutant
// proves that the test can detect the defect.
package mutant

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// Mutant is a defect described by a patch file. The file starts with comment lines (#), of which
// those of the form "# Name: value" make up the header. A unified diff follows, with paths relative
// to the module root and prefixed with a/ and b/.
type Mutant struct {
	Name   string // file name without .patch
	Header map[string][]string
	files  []filePatch
}

// Read reads a patch file.
func Read(path string) (*Mutant, error) {
	text, err := os.ReadFile(path) //nolint:gosec // the caller's test data
	if err != nil {
		return nil, fmt.Errorf("read mutant patch: %w", err)
	}
	m := &Mutant{Name: strings.TrimSuffix(filepath.Base(path), ".patch"), Header: map[string][]string{}}
	body := string(text)
	for strings.HasPrefix(body, "#") {
		var line string
		line, body, _ = strings.Cut(body, "\n")
		if name, value, ok := strings.Cut(strings.TrimPrefix(line, "# "), ": "); ok && !strings.Contains(name, " ") {
			m.Header[name] = append(m.Header[name], value)
		}
	}
	if m.files, err = parse(body); err != nil {
		return nil, fmt.Errorf("mutant %s: %w", m.Name, err)
	}
	return m, nil
}

// Overlay writes the patched files and an overlay file for go's -overlay flag to dir, and returns
// the path of the overlay file. Paths in the patch are relative to root.
func (m *Mutant) Overlay(dir, root string) (string, error) {
	sources := map[string]string{}
	for _, f := range m.files {
		source, err := os.ReadFile(filepath.Join(root, f.path)) //nolint:gosec // a file of this module
		if err != nil {
			return "", fmt.Errorf("mutant %s: %w", m.Name, err)
		}
		if sources[f.path], err = f.apply(string(source)); err != nil {
			return "", fmt.Errorf("the patch of mutant %s no longer applies; update it to inject the same defect into the current code: %w", m.Name, err)
		}
	}
	return writeOverlay(dir, root, sources)
}

// writeOverlay writes sources, by their paths relative to root, and their overlay file to dir. It
// returns the path of that file.
func writeOverlay(dir, root string, sources map[string]string) (string, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	replace := map[string]string{}
	for path, source := range sources {
		written := filepath.Join(dir, strings.ReplaceAll(path, "/", "-"))
		if err := os.WriteFile(written, []byte(source), 0o600); err != nil {
			return "", err
		}
		replace[filepath.Join(root, path)] = written
	}
	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return "", err
	}
	overlay := filepath.Join(dir, "overlay.json")
	return overlay, os.WriteFile(overlay, text, 0o600)
}

// filePatch is the part of a patch that applies to one file.
type filePatch struct {
	path  string
	hunks []change
}

// change is a hunk of a patch. It replaces whole lines.
type change struct{ before, after string }

// parse parses a unified diff whose paths are prefixed with a/ and b/.
func parse(text string) ([]filePatch, error) {
	var files []filePatch
	for line := range strings.Lines(text) {
		switch {
		case strings.HasPrefix(line, "--- a/"):
			files = append(files, filePatch{path: strings.TrimSpace(strings.TrimPrefix(line, "--- a/"))})
			continue
		case strings.HasPrefix(line, "+++ b/"):
			continue
		}
		if len(files) == 0 {
			return nil, fmt.Errorf("patch: %q before the first file", line)
		}
		f := &files[len(files)-1]
		if strings.HasPrefix(line, "@@ ") {
			f.hunks = append(f.hunks, change{})
			continue
		}
		if len(f.hunks) == 0 {
			return nil, fmt.Errorf("patch of %s: %q before the first hunk", f.path, line)
		}
		hunk := &f.hunks[len(f.hunks)-1]
		switch line[0] {
		case ' ':
			hunk.before, hunk.after = hunk.before+line[1:], hunk.after+line[1:]
		case '-':
			hunk.before += line[1:]
		case '+':
			hunk.after += line[1:]
		default:
			return nil, fmt.Errorf("patch of %s: %q is not a valid unified diff line", f.path, line)
		}
	}
	if len(files) == 0 {
		return nil, errors.New("patch: no file")
	}
	return files, nil
}

// apply applies the hunks. A hunk is located by its content, not by line numbers, so its lines must
// occur exactly once in the file.
func (f filePatch) apply(source string) (string, error) {
	for n, hunk := range f.hunks {
		if hunk.before == "" || hunk.before == hunk.after {
			return "", fmt.Errorf("%s: hunk %d changes nothing or has no context", f.path, n+1)
		}
		switch found := strings.Count("\n"+source, "\n"+hunk.before); found {
		case 1:
			at := strings.Index("\n"+source, "\n"+hunk.before)
			source = source[:at] + hunk.after + source[at+len(hunk.before):]
		case 0:
			return "", fmt.Errorf("%s: lines of hunk %d not found:\n%s", f.path, n+1, hunk.before)
		default:
			return "", fmt.Errorf("%s: lines of hunk %d found %d times:\n%s", f.path, n+1, found, hunk.before)
		}
	}
	return source, nil
}
