package cli

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

func (a *app) check() *cobra.Command {
	var (
		file    string
		archive bool
		timeout time.Duration
	)
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Check that a node can run with its configuration",
		Long: `check performs the startup checks of pghad run. It reads the configuration, checks this
host's directories, disks, ports and certificates, and connects to the store. It also
tests whether the node can stream, clone and rewind from the primary, and reach the
other nodes' REST API.

check does not start, stop or change the node's own server. To test the parameters, it
briefly starts a scratch postmaster in a temporary directory, which loads the configured
libraries and uses up to 512 MB of shared memory. On a node without data, it first runs
initdb there. In the store, it opens a session and writes the temporary key checks/NODE.
It tests an S3 bucket with further writes.

Warnings go to standard output, one per line, and the exit code is 0. Errors that would
prevent the node from running go to standard error, and the exit code is 2. If the only
error is an unreachable store, the exit code is 3. Embedded etcd that does not respond
causes only a warning, because it starts with the nodes.

With --archive, check instead tests the WAL archive. On the primary, it completes a
segment, waits until PostgreSQL has archived it, fetches it with backup.restore_command,
and compares the two. It then verifies that the archive has a history file for every
timeline ID up to the primary's and none for the next, and archives those that are
missing. On a replica, it only fetches the last archived segment. The exit code is 1 if
this server cannot archive yet, and 3 if the test fails.`,
		Example: "  pghad check\n  pghad check --archive",
		Args:    cobra.NoArgs,
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", fileHelp)
	cmd.Flags().BoolVar(&archive, "archive", false, "archive a WAL segment, fetch it back, and check the timelines in the archive")
	addDuration(cmd.Flags(), &timeout, "timeout", time.Minute, "maximum `DURATION` of the test with --archive")
	return a.changes(cmd, func(ctx context.Context, _ []string) (*checked, error) {
		cfg, err := config.LoadContext(ctx, config.Options{File: a.configFile(file), Env: a.Env})
		if err != nil {
			return nil, err
		}
		result := &checked{Node: cfg.Node, Warnings: []finding{}, Errors: []finding{}}
		if archive {
			err = a.checkArchive(ctx, cfg, timeout, result)
		} else {
			err = a.checkNode(ctx, cfg, result)
		}
		result.addError(err)
		return result, err
	})
}

// checked is the output of check -o json. The JSON format is stable.
type checked struct {
	task.Change           // only --archive changes something
	Node        string    `json:"node"`
	Warnings    []finding `json:"warnings"`
	Errors      []finding `json:"errors"`
}

// finding is a config.Problem in the output of check.
type finding struct {
	Where    string `json:"where,omitempty"`
	Key      string `json:"key,omitempty"`
	Sentence string `json:"text"`
}

// Text is empty, because the checks print their text as they proceed.
func (*checked) Text() string { return "" }

func (c *checked) addError(err error) {
	invalid, isInvalid := errors.AsType[*config.Error](err)
	switch {
	case isInvalid:
		for _, problem := range invalid.Problems {
			c.Errors = append(c.Errors, finding(problem))
		}
	case err != nil:
		c.Errors = append(c.Errors, finding{Sentence: err.Error()})
	}
}

func (a *app) checkNode(ctx context.Context, cfg *config.Config, result *checked) error {
	logger, _ := daemon.NewLogger(a.Err, config.Log{Level: "error"})
	setup.Place{File: cfg.File()}.UseStackLimit(ctx)
	warnings, err := preflight.Check(ctx, cfg, logger)
	for _, warning := range append(warnings, embedded.EndpointWarnings(cfg)...) {
		result.Warnings = append(result.Warnings, finding(warning))
		err = errors.Join(err, a.printEarly("warning: "+warning.String()+"\n"))
	}
	if errors.Is(err, preflight.ErrStoreUnavailable) {
		return task.Failed(err)
	}
	if err != nil {
		return err
	}
	return a.printEarly(fmt.Sprintf("node %s of cluster %s can run\n", cfg.Node, cfg.Cluster))
}

func (a *app) checkArchive(ctx context.Context, cfg *config.Config, timeout time.Duration, result *checked) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("timed out after %s (--timeout)", timeout))
	defer cancel()
	tested, err := preflight.CheckArchive(ctx, cfg)
	if errors.Is(err, errors.ErrUnsupported) {
		return task.Refused(err)
	}
	if err != nil {
		return err
	}
	if tested.OnStandby {
		return a.printEarly("WAL segment " + tested.Segment + " was fetched from the archive; only the primary can test the archive command\n")
	}
	if err := a.printEarly("WAL segment " + tested.Segment + " was archived, fetched back and found identical\n"); err != nil {
		return err
	}
	added, err := preflight.RepairArchiveTimelines(ctx, cfg, tested.Segment)
	result.Changed = len(added) > 0
	for _, timeline := range added {
		err = errors.Join(err, a.printEarly(fmt.Sprintf("archived the missing history file of timeline %d\n", timeline)))
	}
	if err != nil {
		return err
	}
	return a.printEarly("the history files in the archive lead to the primary's timeline\n")
}
