package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	bugreport "github.com/pghad/pghad/internal/app/report"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

// reportStepTimeout limits each part of a report, because the cluster or the host may be in trouble.
const reportStepTimeout = 30 * time.Second

func (a *app) report() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "report [FILE]",
		Short: "Write an archive with the information for a bug report",
		Long: `report writes a .tar.gz archive with the output of list, why and history, the cluster's
records, and this host's configuration, versions and recent logs. It also works while
the store is down, and names the parts that it could not collect.

The configuration is redacted as in show-config. Of PostgreSQL's log, only the text of
known messages about the server itself remains, so that no statement or row is included.
Names and addresses remain, as does the last output of a failed command, so read the
files before you share them.`,
		Example: "  sudo pghad report",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			a.begun = true
			return a.runReport(cmd.Context(), a.configFile(file), strings.Join(args, ""))
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "configuration `FILE` of this node")
	return cmd
}

func (a *app) runReport(ctx context.Context, file, path string) error {
	cfg, err := config.LoadContext(ctx, config.Options{File: file, Env: a.Env, Client: true})
	if err != nil {
		return err // Without the configuration, the secrets are unknown.
	}
	var r bugreport.Report
	r.Learn(cfg)
	collect := func(name string, write func(context.Context, *strings.Builder) error) {
		ctx, cancel := context.WithTimeout(ctx, reportStepTimeout)
		defer cancel()
		var text strings.Builder
		err := write(ctx, &text)
		r.Add(name, text.String(), err)
	}
	for _, command := range []string{"list", "why", "history", "show-config"} {
		collect(command+".txt", func(ctx context.Context, out *strings.Builder) error {
			args := []string{command}
			if file != "" {
				args = append(args, "-c", file)
			}
			if code := Run(ctx, args, Streams{In: a.In, Out: out, Err: out, Env: a.Env}); code != task.ExitDone {
				return fmt.Errorf("exit code %d", code)
			}
			return nil
		})
	}
	collect("records.txt", func(ctx context.Context, out *strings.Builder) error {
		return a.writeRecords(ctx, out, file, &r)
	})
	collect("versions.txt", func(ctx context.Context, out *strings.Builder) error { return writeVersions(ctx, out, cfg) })
	collect("pghad.log", func(ctx context.Context, out *strings.Builder) error {
		place := setup.Place{File: file}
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
	if ctx.Err() != nil {
		return task.StopReason(ctx)
	}
	now := time.Now().UTC()
	path = cmp.Or(path, "pghad-report-"+cmp.Or(cfg.Node, cfg.Cluster)+now.Format("-20060102T150405")+".tar.gz")
	archive, err := r.Archive(path, now)
	if err != nil {
		return err
	}
	if err := setup.WritePrivate(path, archive, a.Env); err != nil {
		return setup.WithExitCode(err)
	}
	if len(r.Incomplete) > 0 {
		a.sayf("warning: could not collect all of %s; each file has the reason", strings.Join(r.Incomplete, ", "))
	}
	return a.print("wrote " + path + "; read it before you share it\n")
}

// writeRecords writes the cluster's keys and values, and learns the secrets in its configuration.
func (a *app) writeRecords(ctx context.Context, out *strings.Builder, file string, r *bugreport.Report) error {
	c, err := a.open(ctx, clientFlags{file: file, output: "table"})
	if err != nil {
		return err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		return err
	}
	if set, err := config.DecodeRecord(records.Config.Value); err == nil {
		if merged, err := c.cfg.WithRecord(set); err == nil {
			r.Learn(merged)
		}
	}
	all, err := c.store.List(ctx, records.Keys.Prefix())
	for _, kv := range all {
		if kv.Key != records.Keys.Config() { // show-config has it, unless its secrets are unknown
			fmt.Fprintf(out, "%s (revision %d)\n%s\n\n", kv.Key, kv.Revision, kv.Value)
		}
	}
	return err
}

// writeVersions writes the versions of pghad, the operating system and PostgreSQL.
func writeVersions(ctx context.Context, out *strings.Builder, cfg *config.Config) error {
	system, _ := os.ReadFile("/etc/os-release") // Not every system has this file.
	out.WriteString(versionText() + string(system))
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
