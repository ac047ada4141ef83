package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/warn"
)

// editConfigFlags holds the flags of edit-config.
type editConfigFlags struct {
	clientFlags
	set, unset []string
	replace    string
	yes, wait  bool
	timeout    time.Duration // 0 selects a timeout that suits any healthy node
}

func (a *app) editConfig() *cobra.Command {
	var flags editConfigFlags
	cmd := &cobra.Command{
		Use:   "edit-config",
		Short: "Change the cluster-wide configuration",
		Long: `edit-config changes the cluster-wide configuration, which is kept in the store and
overrides each node's file and environment. See pghad help config for the keys that
can be set. Without --set, --unset or --replace, it opens $VISUAL or $EDITOR.

The command validates the new configuration, shows the changes and asks for
confirmation. On a database server, it tests PostgreSQL parameters with a scratch
postmaster, as pghad check does. If someone else changes the configuration in the
meantime, nothing is written.

The changes are shown without values that could contain a credential. Other local users
can read a command's arguments, so set such a value in the editor or with --replace. In
that file, a value that show-config has redacted stands for the current one.

Running nodes apply a change immediately, unless it requires one of these restarts:

  the agent   timing.*, postgres.member_slots_ttl and postgres.rejoin.*
  PostgreSQL  postgres.protect_commits, and parameters such as shared_buffers

pghad restart --pending restarts the servers that need it.
You can restart the servers in any order. A replica restarts by itself if it must
raise max_connections or a similar limit to follow the primary.

A node that cannot apply the configuration keeps its current settings, and
pghad show-config --record shows why. With --wait, the exit code is then 3, although
the change was written.

A value from ALTER SYSTEM takes precedence over the cluster-wide configuration. With
--wait, a warning names each node and parameter that this affects.`,
		Example: `  pghad edit-config
  pghad edit-config --cluster orders --set mode=async --set postgres.parameters.work_mem=64MB --wait
  pghad edit-config --unset postgres.parameters.work_mem --yes
  pghad edit-config --replace cluster.yaml`,
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error { return a.runEditConfig(cmd.Context(), flags) }),
	}
	flags.add(cmd)
	cmd.Flags().VarP(settingFlag{set: &flags.set}, "set", "s", "set `KEY=VALUE` (KEY.NAME=VALUE for a map entry); can be repeated")
	cmd.Flags().VarP(settingFlag{set: &flags.set, prefix: "postgres.parameters."}, "pg", "p", "set a PostgreSQL parameter, `NAME=VALUE`; short for --set postgres.parameters.NAME=VALUE")
	cmd.Flags().StringArrayVar(&flags.unset, "unset", nil, "remove `KEY`, before applying any --set; can be repeated")
	cmd.Flags().StringVar(&flags.replace, "replace", "", "replace the whole cluster-wide configuration with `FILE` (- for standard input)")
	cmd.Flags().BoolVarP(&flags.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&flags.wait, "wait", false, "wait until every running node has applied the change or reported an error")
	addDuration(cmd.Flags(), &flags.timeout, "timeout", 0, "maximum `DURATION` to wait, such as 1m; defaults to the TTL plus the election timeout")
	return cmd
}

// settingFlag implements --set and --pg, which add to the same list. The first use of a flag from
// pflag would discard what the other flag has added.
type settingFlag struct {
	set    *[]string
	prefix string
}

// Type and String implement pflag.Value.
func (settingFlag) Type() string   { return "stringArray" }
func (settingFlag) String() string { return "" }

// Set implements pflag.Value.
func (f settingFlag) Set(text string) error {
	*f.set = append(*f.set, f.prefix+text)
	return nil
}

func (f *editConfigFlags) check() error {
	switch {
	case f.replace != "" && len(f.set)+len(f.unset) > 0:
		return &usageError{errors.New("--replace cannot be combined with --set or --unset")}
	case f.timeout < 0:
		return &usageError{fmt.Errorf("invalid --timeout %s: must be positive", f.timeout)}
	case f.timeout > 0 && !f.wait:
		return &usageError{errors.New("--timeout requires --wait")}
	case f.replace == "-" && !f.yes:
		return &usageError{errors.New("--replace - requires --yes, because standard input is not available for confirmation")}
	}
	return nil
}

// configEdit holds the state of one edit-config command.
type configEdit struct {
	app      *app
	client   *client
	operator *admin.Operator
	flags    editConfigFlags
	view     admin.ConfigView // as read from the store
	before   *config.Record   // decoded from view
	unread   bool             // the record exists but cannot be decoded
}

// editResult is the output of edit-config -o json. The JSON format is stable.
type editResult struct {
	Version uint64             `json:"version"` // the record's new version
	Changed []config.Change    `json:"changed"`
	Nodes   []admin.ConfigNode `json:"nodes"` // last known state; final with --wait
	// Overridden has the warning of each node on which ALTER SYSTEM overrides a cluster-wide
	// parameter, by node name. It is set only with --wait.
	Overridden map[string]string `json:"overridden,omitempty"`
}

func (a *app) runEditConfig(ctx context.Context, flags editConfigFlags) error {
	if err := flags.check(); err != nil {
		return err
	}
	if err := a.checkCanConfirm(flags.yes); err != nil {
		return err
	}
	c, o, err := a.openOperator(ctx, flags.clientFlags)
	if err != nil {
		return err
	}
	defer c.close()
	e := &configEdit{app: a, client: c, operator: o, flags: flags}
	if err := e.read(ctx); err != nil {
		return err
	}
	if flags.replace == "" && len(flags.set)+len(flags.unset) == 0 {
		return e.inEditor(ctx)
	}
	after, err := e.fromFlags()
	if err == nil {
		err = e.validate(ctx, after)
	}
	if err != nil {
		return err
	}
	return e.write(ctx, after)
}

// read reads the configuration record. An unreadable record can only be replaced as a whole, and a
// record in a newer format cannot be changed at all.
func (e *configEdit) read(ctx context.Context) error {
	var err error
	if e.view, err = e.operator.Config(ctx); err != nil {
		return e.client.words(ctx, err)
	}
	e.before, err = decodeRecord(e.view)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, stored.ErrNewer):
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("%w; nothing was changed", err)}
	case e.flags.replace == "":
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("%v; nothing was changed; use --replace to overwrite the whole configuration", err)} //nolint:errorlint // must not be reported as an error in the local configuration
	}
	e.unread = true
	e.app.sayf("The current configuration is unreadable and will be replaced: %v", err)
	return nil
}

// fromFlags returns the configuration record that the flags describe.
func (e *configEdit) fromFlags() (*config.Record, error) {
	if e.flags.replace != "" {
		return e.fromFile(e.flags.replace)
	}
	var edits []config.Edit
	for _, key := range e.flags.unset {
		edits = append(edits, config.Edit{Key: key, Unset: true})
	}
	for _, text := range e.flags.set {
		edit, err := config.ParseEdit(text)
		if err != nil {
			return nil, &usageError{fmt.Errorf("--set %w", err)}
		}
		edits = append(edits, edit)
	}
	return e.before.With(edits)
}

func (e *configEdit) fromFile(name string) (*config.Record, error) {
	var (
		data []byte
		err  error
	)
	if name == "-" {
		name = "standard input"
		data, err = input.Read(e.app.In)
	} else {
		data, err = osuser.Access(name, input.ReadFile)
	}
	if err != nil {
		return nil, &usageError{fmt.Errorf("--replace: %w", err)}
	}
	after, err := config.ParseRecord(name, data)
	if err != nil {
		return after, err
	}
	removesAll := len(after.Values()) == 0 && len(e.before.Values()) > 0
	// Empty input usually means that the command before the pipe has failed.
	if removesAll && e.flags.replace != "" && !emptyMap.Match(data) {
		return nil, &usageError{fmt.Errorf("--replace: %s contains no settings; to remove the whole cluster-wide configuration, provide {}", name)}
	}
	return after.WithSecretsOf(e.before), nil
}

var emptyMap = regexp.MustCompile(`(?m)^\s*\{\s*\}`)

// validate checks a record in combination with the local configuration. If PostgreSQL parameters
// change, it also has PostgreSQL validate them.
func (e *configEdit) validate(ctx context.Context, after *config.Record) error {
	cfg, err := e.client.cfg.WithRecord(after)
	changes := config.Changes(e.before, after)
	if err != nil || !slices.ContainsFunc(changes, func(c config.Change) bool {
		return strings.HasPrefix(c.Key, "postgres.parameters") || strings.HasPrefix(c.Key, "postgres.slots") && c.After != ""
	}) {
		return err
	}
	before, err := e.client.cfg.WithRecord(e.before)
	if err != nil { // A node runs without a record that is invalid.
		before = e.client.cfg
	}
	setup.Place{File: cfg.File()}.UseStackLimit(ctx)
	err = preflight.CheckChange(ctx, before, cfg)
	if err != nil {
		e.showValueWarnings(after) // PostgreSQL's message does not name an invisible character.
	}
	return err
}

// inEditor opens the record in the user's editor. If the result is rejected, the edited file is
// kept.
func (e *configEdit) inEditor(ctx context.Context) error {
	var name string
	// The editor and its file belong to the user who started the command.
	err := osuser.AsRoot(func() error {
		file, err := os.CreateTemp(e.app.env("TMPDIR"), "pghad-"+e.client.cfg.Cluster+"-*.yaml")
		if err != nil {
			return fmt.Errorf("could not create a temporary file for the editor: %w", err)
		}
		name = file.Name()
		_, err = file.WriteString(e.text())
		if err = errors.Join(err, file.Close()); err != nil {
			return errors.Join(fmt.Errorf("could not write the temporary file for the editor: %w", err), os.Remove(name))
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err = e.edit(ctx, name); err == nil {
		return osuser.AsRoot(func() error { return os.Remove(name) })
	}
	e.app.sayf("Your changes were saved in %s; apply them with --replace.", name)
	return err
}

func (e *configEdit) edit(ctx context.Context, name string) error {
	editor := cmp.Or(e.app.env("VISUAL"), e.app.env("EDITOR"), "vi")
	// Ctrl-C also reaches the editor, which may handle it, so do not kill the editor on
	// cancellation.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "sh", "-c", editor+` "$1"`, "sh", name) //nolint:gosec // runs the user's own editor command
	cmd.Stdin = e.app.In
	cmd.Stdout = e.app.Err
	cmd.Stderr = e.app.Err
	cmd.Env = config.WithoutSecrets(e.app.Env)
	if err := osuser.AsRoot(cmd.Run); err != nil {
		return &outcomeError{code: ExitFailed, err: fmt.Errorf("editor %s failed: %w; nothing was changed", editor, err)}
	}
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), os.Interrupt, syscall.SIGTERM) // ignore signals that were sent while editing
	defer stop()
	after, err := e.fromFile(name)
	if err == nil {
		err = e.validate(ctx, after)
	}
	if err != nil {
		return err
	}
	return e.write(ctx, after)
}

// text returns the initial contents of the file to edit.
func (e *configEdit) text() string {
	var text strings.Builder
	fmt.Fprintf(&text, "# Cluster-wide configuration of %s, version %d. It overrides each node's file and environment.\n", e.client.cfg.Cluster, e.before.Version())
	text.WriteString("# Keys that are not set here use each node's local value. The following keys can be set:\n#\n")
	for _, key := range config.ClusterKeys() {
		fmt.Fprintf(&text, "#   %s: %s\n", key.Name, key.Doc)
	}
	text.WriteString("\n" + e.before.YAML())
	return text.String()
}

// write shows the changes, asks for confirmation, and writes the record.
func (e *configEdit) write(ctx context.Context, after *config.Record) error {
	changes := config.Changes(e.before, after)
	if len(changes) == 0 && !e.unread {
		e.app.sayf("No changes.")
		return e.result(ctx, e.view.Record.Value.Version, changes, e.view)
	}
	appliesSettings := func(node admin.ConfigNode) bool { return !node.Unsupported }
	// Removing all settings stays possible, because it ends the warning about rejected ones.
	if len(after.Values()) > 0 && len(e.view.Nodes) > 0 && !slices.ContainsFunc(e.view.Nodes, appliesSettings) {
		return &outcomeError{code: ExitRefused, err: errors.New("the agents of this cluster do not apply cluster-wide settings; nothing was changed; configure them in their own program")}
	}
	e.show(changes)
	e.showValueWarnings(after)
	e.showReplacedRules(after)
	if err := dcs.Exposure(e.client.store); err != nil && !e.client.cfg.TrustedNetwork && !exposure.SameAccess(e.before.Values(), after.Values()) {
		e.app.sayf("Warning: %v. Nodes without trusted_network hold back changes of %s.", err, exposure.AccessKeys)
	}
	if !e.flags.yes {
		if err := e.app.confirm(ctx, "Change the configuration of cluster "+e.client.cfg.Cluster+"?"); err != nil {
			return err
		}
	}
	wrote, err := e.writeRecord(ctx, after)
	if errors.Is(err, dcs.ErrConflict) {
		return &outcomeError{code: ExitRefused, err: e.conflictError(ctx)}
	}
	if err != nil {
		return e.client.words(ctx, err)
	}
	if !e.flags.wait {
		return e.result(ctx, wrote.Version, changes, e.view)
	}
	return e.await(ctx, wrote.Version, changes)
}

// writeRecord writes the record unless someone has changed its values since they were read. The leader
// also rewrites the record, to create it and to show maintenance mode, but leaves the values as they are.
func (e *configEdit) writeRecord(ctx context.Context, after *config.Record) (record.Config, error) {
	wrote, writeErr := e.operator.WriteConfig(ctx, e.view, after.Values(), e.app.by())
	if !errors.Is(writeErr, dcs.ErrConflict) {
		return wrote, writeErr
	}
	now, err := e.operator.Config(ctx)
	if err != nil || !hasSameValues(e.view, now) {
		return wrote, writeErr
	}
	return e.operator.WriteConfig(ctx, now, after.Values(), e.app.by())
}

// hasSameValues reports whether two records are known to differ at most in maintenance mode.
func hasSameValues(a, b admin.ConfigView) bool {
	if a.Err != nil || b.Err != nil {
		return false
	}
	b.Record.Value.Pause = a.Record.Value.Pause
	return reflect.DeepEqual(a.Record.Value, b.Record.Value)
}

// conflictError returns the error for a concurrent change, naming its author if possible.
func (e *configEdit) conflictError(ctx context.Context) error {
	const what = "the configuration was changed concurrently"
	now, err := e.operator.Config(ctx)
	if err != nil || now.Err != nil || now.Record.Value.Version == 0 {
		return errors.New(what + "; nothing was written; review it and try again")
	}
	return fmt.Errorf("%s (now version %d, by %s); nothing was written; review it and try again",
		what, now.Record.Value.Version, cmp.Or(now.Record.Value.By, "an unknown user"))
}

// show prints the changes and any warnings about them.
func (e *configEdit) show(changes []config.Change) {
	for _, change := range changes {
		if change.Before != "" {
			e.app.sayf("- %s: %s", change.Key, change.Before)
		}
		if change.After != "" {
			e.app.sayf("+ %s: %s", change.Key, change.After)
		}
	}
	for _, change := range changes {
		switch {
		case change.Key == "mode" && change.After == "async":
			e.app.sayf("Warning: in async mode, a failover may lose acknowledged commits.")
		case change.Key == "mode" && change.After == "":
			e.app.sayf("The current mode stays in effect; the mode in a node's file applies only to a new cluster.")
		case !change.Live:
			e.app.sayf("%s takes effect on each node when pghad restarts.", change.Key)
		}
	}
}

// showValueWarnings prints the warnings about the keys that the record sets.
func (e *configEdit) showValueWarnings(after *config.Record) {
	cfg, err := e.client.cfg.WithRecord(after)
	if err != nil {
		return // The record has already been validated.
	}
	for _, warning := range cfg.Warnings() {
		if after.Sets(warning.Key) {
			e.app.sayf("Warning: %s: %s.", warning.Key, warning.Sentence)
		}
	}
}

// showReplacedRules warns about the access rules in the local file that the record starts to
// override. They are not part of the record, so they do not appear among its changes.
func (e *configEdit) showReplacedRules(after *config.Record) {
	const key = "postgres.hba"
	cfg, err := e.client.cfg.WithRecord(after)
	if err != nil || e.before.Sets(key) || !after.Sets(key) {
		return
	}
	lost := cfg.OverriddenRules()
	for _, rule := range lost {
		e.app.sayf("- %s: %s", key, redact.Rule(rule))
	}
	if len(lost) > 0 || e.client.cfg.File() == "" {
		e.app.sayf("Warning: the new list replaces %s in the file of every node, so clients that rely on those rules can no longer connect. "+
			"Include the rules that you still need and delete the others from the files, or use --unset %[1]s to return to the files.", key)
	}
}

// await waits until the nodes have applied the given version.
func (e *configEdit) await(ctx context.Context, version uint64, changes []config.Change) error {
	t := e.client.cfg.Timing
	limit := cmp.Or(e.flags.timeout, t.TTL+t.ElectionTimeout)
	waiting, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %s", limit))
	defer cancel()
	var last []string
	view, err := e.operator.AwaitConfig(waiting, version, func(names []string) {
		last = names
		if len(names) > 0 {
			e.app.sayf("waiting for %s", strings.Join(names, ", "))
		}
	})
	if err != nil {
		if waiting.Err() != nil {
			err = fmt.Errorf("%w; version %d was written, but these nodes have not applied it yet: %s", stopReason(waiting), version, cmp.Or(strings.Join(last, ", "), "unknown, because the store could not be read"))
		}
		return &outcomeError{code: ExitFailed, err: err}
	}
	var refusing []string
	for _, node := range view.Nodes {
		switch {
		case node.Rejects(version) && node.Version == version:
			refusing = append(refusing, "node "+node.Name+" has applied it only in part")
		case node.Rejects(version):
			refusing = append(refusing, fmt.Sprintf("node %s could not apply it: %s", node.Name, node.Problem))
		}
	}
	if len(refusing) > 0 {
		err = &outcomeError{code: ExitFailed, err: fmt.Errorf("version %d was written, but %s", version, strings.Join(refusing, "; "))}
	}
	return errors.Join(e.result(ctx, version, changes, view), err)
}

func (e *configEdit) result(ctx context.Context, version uint64, changes []config.Change, view admin.ConfigView) error {
	var overridden map[string]string
	if e.flags.wait {
		overridden = e.showOverridden(ctx)
	}
	if e.client.json {
		nodes := view.Nodes
		if nodes == nil {
			nodes = []admin.ConfigNode{}
		}
		return e.app.printJSON(editResult{Version: version, Changed: changes, Nodes: nodes, Overridden: overridden})
	}
	text := fmt.Sprintf("the cluster-wide configuration is at version %d\n", version)
	if e.flags.wait && len(changes) > 0 {
		text += nodeLines(view)
	}
	return e.app.print(text)
}

// showOverridden prints and returns the value of editResult.Overridden.
func (e *configEdit) showOverridden(ctx context.Context) map[string]string {
	records, err := e.client.records(ctx)
	if err != nil {
		e.app.sayf("Warning: could not check whether ALTER SYSTEM overrides a parameter: %v", err)
		return nil
	}
	overridden := map[string]string{}
	for _, node := range records.Members {
		i := slices.Index(node.Value.WarningCodes, string(warn.ConfigDiffers))
		if i < 0 || i >= len(node.Value.Warnings) {
			continue
		}
		overridden[node.Name] = node.Value.Warnings[i]
		e.app.sayf("Warning: node %s: %s.", node.Name, node.Value.Warnings[i])
	}
	return overridden
}

// env returns the value of an environment variable, or "" if it is not set.
func (a *app) env(name string) string {
	for _, variable := range a.Env {
		if key, value, _ := strings.Cut(variable, "="); key == name {
			return value
		}
	}
	return ""
}
