package report

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
)

// stepTimeout limits each part of a report, because the cluster or the host may be in trouble.
const stepTimeout = 30 * time.Second

// Sources provides the parts of a report that come from the command.
type Sources struct {
	File    string // the configuration file, or ""
	Version string // the output of pghad version
	// Run runs another pghad command on the same node, and writes all its output to out.
	Run     func(ctx context.Context, out io.Writer, args ...string) error
	Inspect task.Inspector
}

// Collect returns the report about the node of cfg. It records a failure in the affected file.
func Collect(ctx context.Context, cfg *config.Config, sources Sources) *Report {
	var r Report
	r.Learn(cfg)
	collect := func(name string, write func(context.Context, *strings.Builder) error) error {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		var text strings.Builder
		err := write(ctx, &text)
		r.Add(name, text.String(), err)
		return err
	}
	run := func(args ...string) {
		_ = collect(args[0]+".txt", func(ctx context.Context, out *strings.Builder) error { return sources.Run(ctx, out, args...) })
	}
	unreadable := collect("records.txt", func(ctx context.Context, out *strings.Builder) error {
		return sources.Inspect(ctx, func(cfg *config.Config, store dcs.Store, records stored.Cluster) error {
			return r.writeRecords(ctx, out, cfg, store, records)
		})
	})
	run("why") // Without the store, it asks the agents.
	if unreadable == nil {
		run("list")
		run("history")
		run("show-config")
	} else { // Each command would wait for the same timeout.
		r.Add("list.txt", "", unreadable)
		r.Add("history.txt", "", unreadable)
		run("show-config", "--local")
	}
	_ = collect("versions.txt", func(ctx context.Context, out *strings.Builder) error {
		out.WriteString(sources.Version)
		return writeVersions(ctx, out, cfg)
	})
	_ = collect("pghad.log", func(ctx context.Context, out *strings.Builder) error {
		place := setup.Place{File: sources.File}
		if !place.Managed(ctx) {
			return errors.New("pghad.service does not run this node; attach the agent's log yourself")
		}
		// With log_destination = syslog, the unit also has PostgreSQL's messages.
		return place.Run(ctx, false, out, "journalctl", "--unit=pghad.service", "--identifier=pghad", "--identifier=systemd",
			"--lines=10000", "--output=short-iso-precise", "--no-pager")
	})
	if cfg.Postgres.StateDir != "" {
		r.AddState(cfg.Postgres.StateDir)
	}
	return &r
}

// writeRecords writes the cluster's keys and values, and learns the secrets in its configuration.
func (r *Report) writeRecords(ctx context.Context, out io.Writer, cfg *config.Config, store dcs.Store, records stored.Cluster) error {
	if set, err := config.DecodeRecord(records.Config.Value); err == nil {
		if merged, err := cfg.WithRecord(set); err == nil {
			r.Learn(merged)
		}
	}
	all, err := store.List(ctx, records.Keys.Prefix())
	for _, kv := range all {
		if kv.Key != records.Keys.Config() { // show-config has it, unless its secrets are unknown
			fmt.Fprintf(out, "%s (revision %d)\n%s\n\n", kv.Key, kv.Revision, kv.Value)
		}
	}
	return err
}

// writeVersions writes the versions of the operating system and PostgreSQL.
func writeVersions(ctx context.Context, out *strings.Builder, cfg *config.Config) error {
	system, _ := os.ReadFile("/etc/os-release") // Not every system has this file.
	out.Write(system)
	if err := (setup.Place{}).Run(ctx, true, out, "uname", "-srm"); err != nil || cfg.Postgres.DataDir == "" {
		return err
	}
	// This file has the command line with which the server last started.
	started, err := os.ReadFile(filepath.Join(cfg.Postgres.DataDir, "postmaster.opts"))
	if err != nil {
		return err
	}
	out.Write(started)
	if os.Geteuid() == 0 { // The server's user chooses that program.
		return nil
	}
	program, _, _ := strings.Cut(strings.TrimSpace(string(started)), ` "`)
	return (setup.Place{}).Run(ctx, true, out, program, "--version")
}
