package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
)

// publish writes the report and the raw results to dir. If dir is empty, it prints the report
// instead.
func publish(r *results, dir string, stdout io.Writer) error {
	text := page(r)
	if dir == "" {
		_, err := io.WriteString(stdout, text)
		return err
	}
	return errors.Join(
		os.MkdirAll(dir, 0o755), //nolint:gosec // the results are not secret
		r.write(filepath.Join(dir, "benchmarks.json")),
		os.WriteFile(filepath.Join(dir, "benchmarks.md"), []byte(text), 0o644), //nolint:gosec // the results are not secret
	)
}
