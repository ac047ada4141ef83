// Package input reads files that people edit.
//
// These are the limits on all of pghad's input, apart from the requests that package ha/api limits:
//
//   - A configuration file or the input of edit-config may have 1 MiB, 32 levels of nesting, 10,000
//     keys and list elements, 256 bytes per key, and 100,000 punctuation characters.
//   - A kubeconfig file, a Patroni configuration and patroni.dynamic.json have the same limits.
//     Each use of a YAML alias counts toward them.
//   - pg_hba.conf and pg_ident.conf may have 1 MiB in a migration.
//   - A password file may have one line of 64 KiB.
//   - A join bundle may have 4 MiB and 2,000 settings, with 512 KiB for each certificate, key or
//     password file.
//   - A certificate or key for pghad init, and authority/cluster.json, may have 512 KiB.
//   - A snapshot for pghad store restore may have 4 GiB.
package input

import (
	"errors"
	"io"
	"os"
	"strings"
)

// MaxSize is the limit on a configuration document, in bytes.
const MaxSize = 1 << 20

// ErrSize reports a document that exceeds MaxSize.
var ErrSize = errors.New("input is larger than the limit of 1 MiB")

// Read reads a document. It stops reading and returns ErrSize as soon as the limit is exceeded.
func Read(r io.Reader) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, MaxSize+1))
	if err == nil && len(data) > MaxSize {
		return nil, ErrSize
	}
	return data, err
}

// ReadFile is like [Read] for a file. Its error is an [*os.PathError].
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path) //nolint:gosec // the operator chooses the file
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // the file is only read
	data, err := Read(file)
	if errors.Is(err, ErrSize) {
		err = &os.PathError{Op: "read", Path: path, Err: err}
	}
	return data, err
}

// Text returns the content of a file without the byte order mark that Windows editors add.
func Text(data []byte) string { return strings.TrimPrefix(string(data), "\ufeff") }
