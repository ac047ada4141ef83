package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/clusterconfig"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/app/task"
)

// showConfigFlags holds the flags of show-config.
type showConfigFlags struct {
	clientFlags
	explain, local, record bool
	secrets                bool
}

func (a *app) showConfig() *cobra.Command {
	var flags showConfigFlags
	cmd := &cobra.Command{
		Use:   "show-config",
		Short: "Show the effective configuration of a node",
		Long: `show-config loads the configuration in the same way as pghad run and prints it as an
equivalent configuration file. Values that could contain a credential, such as the
arguments of commands and an application's own parameters, appear as [redacted]. To save
a complete copy, use --show-secrets. Even then, the password keys are omitted.

With --explain, it lists every key with its description and the source of its value:
the cluster-wide configuration (which takes precedence), an environment variable, a
line in the file, or the default. It also marks the values that the running node will
not apply until it restarts.

With --record, it shows only the cluster-wide configuration, and the version that each
node has applied.`,
		Example: `  pghad show-config --explain
  pghad show-config --record --cluster orders --dcs-endpoints http://10.0.0.1:2379`,
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			switch {
			case flags.record && (flags.local || flags.explain):
				return task.Usage(errors.New("--record cannot be combined with --local or --explain"))
			case flags.record:
				return a.showRecord(cmd.Context(), flags)
			case a.json:
				return task.Usage(errors.New("--output requires --record"))
			}
			return a.showNodeConfig(cmd.Context(), flags)
		}),
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&flags.explain, "explain", false, "show each key's description and the source of its value")
	cmd.Flags().BoolVar(&flags.local, "local", false, "do not contact the store; omit the cluster-wide configuration")
	cmd.Flags().BoolVar(&flags.record, "record", false, "show the cluster-wide configuration and which nodes have applied it")
	cmd.Flags().BoolVar(&flags.secrets, "show-secrets", false, "do not redact commands, parameters and access rules")
	return cmd
}

// redactedNote warns that the output is incomplete.
const redactedNote = "note: some values are redacted; to save a complete copy, add --show-secrets"

// writeConfig prints a node's configuration.
func (a *app) writeConfig(cfg *config.Config, flags showConfigFlags, pending ...string) error {
	if !flags.secrets && len(cfg.RedactedValues()) > 0 {
		a.sayf(redactedNote)
		cfg = cfg.Redacted()
	}
	return cfg.Write(a.Out, flags.explain, pending...)
}

func (a *app) showNodeConfig(ctx context.Context, flags showConfigFlags) error {
	cfg, err := config.LoadContext(ctx, a.clientOptions(flags.clientFlags))
	if err != nil {
		return err
	}
	if flags.local {
		a.showWarnings(cfg)
		return a.writeConfig(cfg, flags)
	}
	view, err := a.recordOf(ctx, cfg)
	merged := cfg
	if err == nil {
		merged, err = withRecord(cfg, view)
	}
	if err != nil {
		//nolint:errorlint // must not be reported as an error in the local configuration
		err = task.Failed(fmt.Errorf("could not include the cluster-wide configuration: %v", err))
		return errors.Join(a.writeConfig(cfg, flags), err)
	}
	a.showWarnings(merged)
	if mode := string(view.Mode); mode != "" && mode != merged.Mode {
		a.sayf("warning: the cluster runs in %s mode; %s applies only to a new cluster; to change the mode, run pghad edit-config --set mode=%s",
			mode, merged.Where("mode"), merged.Mode)
		merged = merged.WithMode(mode)
	}
	var own admin.ConfigNode
	for _, node := range view.Nodes {
		if node.Name == cfg.Node {
			own = node
		}
	}
	if flags.explain {
		fmt.Fprintf(a.Out, "%s%s", recordHeader(view), clusterconfig.NodeLines(view.Nodes))
	}
	if own.Version == view.Record.Value.Version && own.Problem != "" {
		a.sayf("warning: some of the following values are not in effect on node %s: %s", own.Name, own.Problem)
	} else if own.Name != "" && own.Version != view.Record.Value.Version {
		a.sayf("warning: node %s has applied version %d of the cluster-wide configuration, but the current version is %d: %s",
			own.Name, own.Version, view.Record.Value.Version, cmp.Or(own.Problem, "the node has not read it yet"))
	}
	return a.writeConfig(merged, flags, own.Pending...)
}

func (a *app) showWarnings(cfg *config.Config) {
	for _, warning := range slices.Concat(cfg.Warnings(), cfg.OverriddenRuleWarnings()) {
		a.sayf("warning: %s", warning)
	}
}

// withRecord returns cfg with the cluster-wide configuration applied.
func withRecord(cfg *config.Config, view admin.ConfigView) (*config.Config, error) {
	decoded, err := clusterconfig.Decode(view)
	if err != nil {
		return nil, err
	}
	return cfg.WithRecord(decoded)
}

// recordOf reads the configuration record of a node's cluster.
func (a *app) recordOf(ctx context.Context, cfg *config.Config) (admin.ConfigView, error) {
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return admin.ConfigView{}, err
	}
	c := &client{cfg: cfg, store: store}
	defer c.close()
	o, err := c.operator(ctx)
	if err != nil {
		return admin.ConfigView{}, err
	}
	view, err := o.Config(ctx)
	return view, c.words(ctx, err)
}

// recordResult is the output of show-config --record -o json. The JSON format is stable: fields may
// be added but are never renamed or removed.
type recordResult struct {
	Cluster string                     `json:"cluster"`
	Version uint64                     `json:"version"` // 0 if there is no record
	Changed string                     `json:"changed"` // RFC 3339
	By      string                     `json:"by"`
	Values  map[string]json.RawMessage `json:"values"`
	Nodes   []admin.ConfigNode         `json:"nodes"`
}

func (a *app) showRecord(ctx context.Context, flags showConfigFlags) error {
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	view, err := o.Config(ctx)
	if err != nil {
		return c.words(ctx, err)
	}
	decoded, err := clusterconfig.Decode(view)
	if err != nil {
		return task.Failed(err)
	}
	if safe := decoded.Redacted(); !flags.secrets && safe.YAML() != decoded.YAML() {
		a.sayf(redactedNote)
		decoded = safe
	}
	if !a.json {
		return a.print(recordHeader(view) + clusterconfig.NodeLines(view.Nodes) + decoded.YAML())
	}
	got := view.Record.Value
	result := recordResult{
		Cluster: c.cfg.Cluster,
		Version: got.Version,
		By:      got.By,
		Values:  decoded.Values(),
		Nodes:   view.Nodes,
	}
	if got.Version > 0 {
		result.Changed = got.Changed.UTC().Format(time.RFC3339)
	}
	if result.Nodes == nil {
		result.Nodes = []admin.ConfigNode{}
	}
	return a.printJSON(result)
}

// recordHeader describes the record's version and author as a YAML comment.
func recordHeader(view admin.ConfigView) string {
	got := view.Record.Value
	if got.Version == 0 {
		return "# No cluster-wide configuration has been set.\n"
	}
	return fmt.Sprintf("# Cluster-wide configuration: version %d, changed at %s by %s.\n", got.Version, got.Changed.UTC().Format(time.RFC3339), cmp.Or(got.By, "unknown"))
}
