package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	bugreport "github.com/pghad/pghad/internal/app/report"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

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
	run := func(ctx context.Context, out io.Writer, args ...string) error {
		if file != "" {
			args = append(args, "-c", file)
		}
		if code := Run(ctx, args, Streams{In: a.In, Out: out, Err: out, Env: a.Env}); code != task.ExitDone {
			return fmt.Errorf("exit code %d", code)
		}
		return nil
	}
	r := bugreport.Collect(ctx, cfg, bugreport.Sources{File: file, Version: versionText(), Run: run, Inspect: a.inspectorWith(file, (*client).glance)})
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
