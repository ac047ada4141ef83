package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Explain returns the output of `pghad list`, `why` and `history`, including their errors.
func (c *Cluster) Explain(ctx context.Context) string {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	var report []byte
	for _, command := range []string{"list", "why", "history"} {
		out, err := c.Command(ctx, command)
		report = fmt.Appendf(report, "\n$ pghad %s\n%s", command, out)
		if err != nil {
			report = fmt.Appendln(report, err)
		}
	}
	return string(report)
}

// SaveLogs copies the nodes' logs into a directory, along with a description of a failure and
// pghad's own explanation. If c is nil, it saves only the description.
func (c *Cluster) SaveLogs(ctx context.Context, dir, failure string) error {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	var errs []error
	report := failure + "\n"
	if c != nil {
		report += c.Explain(ctx)
		for _, name := range c.Names() {
			logs, _ := c.Logs(name) // the node exists
			for _, log := range logs {
				if text, err := os.ReadFile(filepath.Clean(log)); err == nil { // a witness has only one log
					errs = append(errs, os.WriteFile(filepath.Join(dir, name+"-"+filepath.Base(log)), text, 0o600))
				}
			}
		}
	}
	return errors.Join(append(errs, os.WriteFile(filepath.Join(dir, "failure.txt"), []byte(report), 0o600))...)
}
