// Package report builds the archive of pghad report, from which secrets are removed.
package report

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/redact"
)

// maxFile is the number of bytes that are kept of the end of a file.
const maxFile = 2 << 20

const serverLog = "postgresql.log"

// Report collects the files of an archive. The zero value is empty.
type Report struct {
	// Incomplete lists the files that could not be collected completely. Each ends with the error.
	Incomplete []string
	files      []file
	filter     redact.Filter
}

type file struct{ name, text string }

// Add adds a file, together with the error that occurred while it was collected, if any.
func (r *Report) Add(name, text string, err error) {
	if err != nil {
		r.Incomplete = append(r.Incomplete, name)
		text += "\nerror: " + err.Error() + "\n"
	}
	r.files = append(r.files, file{name, text})
}

// AddState adds the logs and the state that exist in a node's state directory.
func (r *Report) AddState(dir string) {
	for _, name := range []string{statedir.StateFile, "committed.json", serverLog, "restore.log", "upgrade.log"} {
		text, err := readEnd(filepath.Join(dir, name))
		if name == serverLog {
			text = redact.ServerLog(text)
		}
		if !errors.Is(err, fs.ErrNotExist) {
			r.Add(name, text, err)
		}
	}
}

// readEnd returns the last complete lines of a file.
func readEnd(path string) (string, error) {
	info, err := os.Stat(path)
	if err != nil {
		return "", err
	}
	if !info.Mode().IsRegular() {
		return "", fmt.Errorf("%s is not a regular file", path)
	}
	in, err := os.Open(path) //nolint:gosec // a file in the state directory
	if err != nil {
		return "", err
	}
	defer in.Close() //nolint:errcheck // the file is only read
	text, err := io.ReadAll(io.NewSectionReader(in, max(info.Size()-maxFile, 0), maxFile))
	if info.Size() > maxFile {
		_, text, _ = bytes.Cut(text, []byte("\n"))
	}
	return string(text), err
}

// Archive returns a compressed tar archive whose directory is named after the given path.
func (r *Report) Archive(path string, now time.Time) ([]byte, error) {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	archive := tar.NewWriter(compressed)
	dir := strings.TrimSuffix(filepath.Base(path), ".tar.gz")
	for _, f := range r.files {
		text := r.clean(f.text)
		err := archive.WriteHeader(&tar.Header{
			Name:    dir + "/" + f.name,
			Mode:    0o600,
			Size:    int64(len(text)),
			ModTime: now.Truncate(time.Second),
		})
		if err == nil {
			_, err = io.WriteString(archive, text)
		}
		if err != nil {
			return nil, fmt.Errorf("could not add %s to the report: %w", f.name, err)
		}
	}
	err := errors.Join(archive.Close(), compressed.Close())
	return out.Bytes(), err
}
