package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
)

// This file catches typing errors, and suggests what was meant.

// changesRole lists the commands whose answer for a cluster without records would mislead. Others, such as
// edit-config and forget, have a use for --cluster with such a name.
var changesRole = []string{"switchover", "failover", "enable", "disable", "pause", "resume"}

// checkClusterName refuses a name that differs from the configured one and has no records. It is usually a
// node or a version, and the command would otherwise report on a cluster that does not exist.
func (a *app) checkClusterName(cmd *cobra.Command, isArgument bool) error {
	store := cmd.Flag("dcs")
	if store == nil || !isArgument && !slices.Contains(changesRole, cmd.Name()) {
		return nil
	}
	url, _ := store.Value.(*storeURL) // clientFlags.add has registered it.
	flags := *url.flags
	ctx := cmd.Context()
	file := a.clientOptions(flags).File
	if info, err := os.Stat(file); flags.cluster == "" || err == nil && !info.Mode().IsRegular() { // A pipe can be read only once.
		return nil
	}
	own := config.Peek(ctx, config.Options{File: file, Env: a.Env})
	if own == nil || own.Cluster == "" || own.Cluster == flags.cluster {
		return nil
	}
	a.begun = true
	c, err := a.open(ctx, flags)
	if err == nil {
		defer c.close()
		records, failed := c.records(ctx)
		if err = failed; err == nil && len(records.Members) == 0 && c.missing(records) {
			err = c.missingError()
		}
	}
	a.begun = err != nil
	if err == nil {
		return nil
	}
	hint := "this host's cluster is " + own.Cluster
	switch {
	case !isArgument:
	case cmd.Flag("to") != nil:
		hint = "did you mean --to " + flags.cluster + "?"
	case cmd.Flag("node") != nil:
		hint = "did you mean --node " + flags.cluster + "?"
	case cmd.Name() == "why":
		hint = "a warning's code is explained in /usr/share/doc/pghad/docs/runbooks.md#" + flags.cluster
	}
	return task.Exit(exitCode(err), errors.New(err.Error()+"; "+hint))
}

// flagHints maps the flags of other tools to the flag with the same purpose, and to its usual spelling.
var flagHints = map[string][2]string{"dry-run": {"check", "--check"}, "json": {"output", "-o json"}, "yaml": {"output", "-o yaml"}}

// explainFlagError adds a suggestion and the command's own help to an error from parsing the flags.
func explainFlagError(cmd *cobra.Command, err error) error {
	if unknown, is := errors.AsType[*pflag.NotExistError](err); is {
		if hint := flagHints[unknown.GetSpecifiedName()]; cmd.Flag(hint[0]) != nil {
			err = fmt.Errorf("%w; try %s", err, hint[1])
		}
	}
	invalid, isInvalid := errors.AsType[*pflag.InvalidValueError](err)
	if isInvalid && cmd.Name() == "upgrade" && invalid.GetFlag().Name == "to" {
		err = fmt.Errorf("invalid --to %q: expected a major version, such as 18", invalid.GetValue())
	}
	return &rewordedError{task.Usage(err), fmt.Sprintf("%v; see %s --help", err, cmd.CommandPath())}
}

// refuseUnknownTopics makes the help command fail for a command that does not exist.
func refuseUnknownTopics(root *cobra.Command) {
	root.InitDefaultHelpCmd()
	help, _, _ := root.Find([]string{"help"}) // It was just added.
	help.Args = func(_ *cobra.Command, args []string) error {
		topic, rest, err := root.Find(args)
		if err != nil {
			return err
		}
		return cobra.NoArgs(topic, rest)
	}
}

// asUsageError converts an error from cobra: an unknown command, or a missing flag or argument.
func asUsageError(err error) error {
	if _, is := errors.AsType[*task.UsageError](err); is {
		return err
	}
	if names, missing := strings.CutPrefix(err.Error(), `required flag(s) "`); missing {
		first, _, _ := strings.Cut(names, `"`)
		return task.Usage(fmt.Errorf("--%s is required", first))
	}
	return task.Usage(suggestCommand(err))
}

// requireFlags marks flags that a command cannot run without.
func requireFlags(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		_ = cmd.MarkFlagRequired(name) // cannot fail for an existing flag
	}
}
