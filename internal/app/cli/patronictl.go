package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Compatibility with patronictl: aliases for its flags, and hints for commands that users may try.
var (
	patronictlFlags = map[string]map[string]string{
		"switchover":  {"candidate": "to", "scheduled": "at", "force": "yes", "leader": "from", "primary": "from", "master": "from"},
		"failover":    {"force": "yes"},
		"restart":     {"scheduled": "at", "force": "yes"},
		"reload":      {"force": "yes"},
		"reinit":      {"force": "yes"},
		"edit-config": {"force": "yes"},
	}
	commandHints = map[string]string{
		"status": "pghad list, or pghad why", "members": "pghad list", "cluster": "pghad list", "leader": "pghad list", "health": "pghad why",
		"query": "pghad psql -- -c 'select 1'", "flush": "pghad restart --cancel, or pghad switchover --cancel",
		"start": "systemctl start pghad on that node, or pghad run", "stop": "systemctl stop pghad on that node", "promote": "pghad switchover --to NODE, or pghad failover if there is no primary",
		"config": "pghad show-config, or pghad edit-config", "configure": "pghad edit-config", "logs": "journalctl -u pghad on that node", "log": "journalctl -u pghad on that node",
	}
	errManyClusters = errors.New("conflicting cluster names")
	errNoCommand    = errors.New("unknown command")
)

// addPatronictlSyntax makes a command and its subcommands accept patronictl's syntax: the cluster
// name as an argument, and patronictl's flag names.
func (a *app) addPatronictlSyntax(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		a.addPatronictlSyntax(sub)
	}
	if names := patronictlFlags[cmd.Name()]; names != nil {
		cmd.Flags().SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
			if ours := names[name]; ours != "" {
				name = ours
			}
			return pflag.NormalizedName(name)
		})
	}
	cluster := cmd.Flags().Lookup("cluster")
	if cluster == nil || strings.Contains(cmd.Use, " ") { // the command has its own arguments
		return
	}
	cmd.Use += " [CLUSTER]"
	cmd.Args = cobra.MaximumNArgs(1)
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) == 0 || cluster.Value.String() == args[0]:
			return a.checkClusterName(cmd, false)
		case cluster.Changed:
			return fmt.Errorf("%w: %s in --cluster and %s as an argument of %s; use a flag to specify a node", errManyClusters, cluster.Value, args[0], cmd.Name())
		}
		if err := cmd.Flags().Set("cluster", args[0]); err != nil {
			return err
		}
		return a.checkClusterName(cmd, true)
	}
}

// suggestCommand rewrites cobra's error for an unknown command as one line with a suggestion.
func suggestCommand(err error) error {
	text, similar, is := strings.Cut(err.Error(), "\n\nDid you mean this?\n")
	rest, unknown := strings.CutPrefix(text, "unknown command ")
	if !unknown || !strings.HasSuffix(rest, ` for "pghad"`) {
		return err
	}
	name := strings.Trim(strings.TrimSuffix(rest, ` for "pghad"`), `"`)
	meant := commandHints[name]
	if meant == "" && is {
		meant = "pghad " + strings.Join(strings.Fields(similar), ", or pghad ")
	}
	if meant == "" {
		return err
	}
	return fmt.Errorf("%w %q; try %s", errNoCommand, name, meant)
}

// patronictlAlias renames a maintenance subcommand to its name in patronictl.
func patronictlAlias(cmd *cobra.Command, name string) *cobra.Command {
	cmd.Short += "; alias for maintenance " + cmd.Name()
	cmd.Long = name + strings.TrimPrefix(cmd.Long, cmd.Name())
	cmd.Use = name
	return cmd
}
