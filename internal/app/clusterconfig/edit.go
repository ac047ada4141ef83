// Package clusterconfig implements pghad edit-config, which changes the cluster-wide configuration.
package clusterconfig

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/input"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/redact"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
)

// EditOptions holds the arguments of Edit.
type EditOptions struct {
	Set, Unset []string
	Replace    string // a file, or "-" for In
	DryRun     bool   // only validate and compare
	Wait       bool
	Timeout    time.Duration // 0 selects a timeout that suits any healthy node

	Config *config.Config // the local configuration, with which a record is validated
	Store  dcs.Store      // only to check whether it is protected

	// The standard input, output and environment of the editor.
	In  io.Reader
	Err io.Writer
	Env []string
}

// configEdit holds the state of one edit-config command.
type configEdit struct {
	*task.Session
	operator *admin.Operator
	options  EditOptions
	view     admin.ConfigView // as read from the store
	before   *config.Record   // decoded from view
	unread   bool             // the record exists but cannot be decoded
}

// Edited is the output of edit-config -o json. The JSON format is stable.
type Edited struct {
	task.Change
	Version uint64             `json:"version"` // the record's new version
	Changes []Difference       `json:"changes"`
	Nodes   []admin.ConfigNode `json:"nodes"` // last known state; final with --wait
	// Overridden has the warning of each node on which ALTER SYSTEM overrides a cluster-wide
	// parameter, by node name. It is set only with --wait.
	Overridden map[string]string `json:"overridden,omitempty"`

	waited bool
	dryRun bool
	diff   []string
}

// Text describes the record's version, and after a wait the state of each node. After a dry run,
// it has only the differences.
func (r *Edited) Text() string {
	if r.dryRun {
		return strings.Join(append(slices.Clip(r.diff), ""), "\n")
	}
	text := fmt.Sprintf("the cluster-wide configuration is at version %d\n", r.Version)
	if r.waited && r.Changed {
		text += NodeLines(r.Nodes)
	}
	return text
}

// Edit changes the cluster-wide configuration as the options or the user's editor specify. It returns
// both a result and an error if the change was written, but a node has rejected it, or if a dry run has
// found differences.
func Edit(ctx context.Context, s *task.Session, o *admin.Operator, options EditOptions) (*Edited, error) {
	e := &configEdit{Session: s, operator: o, options: options}
	if err := e.read(ctx); err != nil {
		return nil, err
	}
	if options.Replace == "" && len(options.Set)+len(options.Unset) == 0 {
		return e.inEditor(ctx)
	}
	after, err := e.fromOptions()
	if err != nil {
		return nil, err
	}
	return e.write(ctx, after)
}

// read reads the configuration record. An unreadable record can only be replaced as a whole, and a
// record in a newer format cannot be changed at all.
func (e *configEdit) read(ctx context.Context) error {
	var err error
	if e.view, err = e.operator.Config(ctx); err != nil {
		return e.Explain(ctx, err)
	}
	e.before, err = Decode(e.view)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, stored.ErrNewer):
		return task.Refused(fmt.Errorf("%w; nothing was changed", err))
	case e.options.Replace == "":
		return task.Refused(fmt.Errorf("%v; nothing was changed; use --replace to overwrite the whole configuration", err)) //nolint:errorlint // must not be reported as an error in the local configuration
	}
	e.unread = true
	e.Sayf("The current configuration is unreadable and will be replaced: %v", err)
	return nil
}

// fromOptions returns the configuration record that the options describe.
func (e *configEdit) fromOptions() (*config.Record, error) {
	if e.options.Replace != "" {
		return e.fromFile(e.options.Replace)
	}
	var edits []config.Edit
	for _, key := range e.options.Unset {
		edits = append(edits, config.Edit{Key: key, Unset: true})
	}
	for _, text := range e.options.Set {
		edit, err := config.ParseEdit(text)
		if err != nil {
			return nil, task.Usage(fmt.Errorf("--set %w", err))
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
		data, err = input.Read(e.options.In)
	} else {
		data, err = osuser.Access(name, input.ReadFile)
	}
	if err != nil {
		return nil, task.Usage(fmt.Errorf("--replace: %w", err))
	}
	after, err := config.ParseRecord(name, data)
	if err != nil {
		return after, err
	}
	removesAll := len(after.Values()) == 0 && len(e.before.Values()) > 0
	// Empty input usually means that the command before the pipe has failed.
	if removesAll && e.options.Replace != "" && !emptyMap.Match(data) {
		return nil, task.Usage(fmt.Errorf("--replace: %s contains no settings; to remove the whole cluster-wide configuration, provide {}", name))
	}
	return after.WithSecretsOf(e.before), nil
}

var emptyMap = regexp.MustCompile(`(?m)^\s*\{\s*\}`)

// validate checks a record in combination with the local configuration. If PostgreSQL parameters
// change, it also has PostgreSQL validate them.
func (e *configEdit) validate(ctx context.Context, after *config.Record) error {
	cfg, err := e.options.Config.WithRecord(after)
	changes := config.Changes(e.before, after)
	if err != nil || !slices.ContainsFunc(changes, func(c config.Change) bool {
		return strings.HasPrefix(c.Key, "postgres.parameters") || strings.HasPrefix(c.Key, "postgres.slots") && c.After != ""
	}) {
		return err
	}
	before, err := e.options.Config.WithRecord(e.before)
	if err != nil { // A node runs without a record that is invalid.
		before = e.options.Config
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
func (e *configEdit) inEditor(ctx context.Context) (*Edited, error) {
	var name string
	// The editor and its file belong to the user who started the command.
	err := osuser.AsRoot(func() error {
		file, err := os.CreateTemp(task.Getenv(e.options.Env, "TMPDIR"), "pghad-"+e.Cluster+"-*.yaml")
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
		return nil, err
	}
	result, err := e.edit(ctx, name)
	if err != nil {
		e.Sayf("Your changes were saved in %s; apply them with --replace.", name)
		return result, err
	}
	return result, osuser.AsRoot(func() error { return os.Remove(name) })
}

func (e *configEdit) edit(ctx context.Context, name string) (*Edited, error) {
	editor := cmp.Or(task.Getenv(e.options.Env, "VISUAL"), task.Getenv(e.options.Env, "EDITOR"), "vi")
	// Ctrl-C also reaches the editor, which may handle it, so do not kill the editor on
	// cancellation.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), "sh", "-c", editor+` "$1"`, "sh", name) //nolint:gosec // runs the user's own editor command
	cmd.Stdin = e.options.In
	cmd.Stdout = e.options.Err
	cmd.Stderr = e.options.Err
	cmd.Env = config.WithoutSecrets(e.options.Env)
	if err := osuser.AsRoot(cmd.Run); err != nil {
		return nil, task.Failed(fmt.Errorf("editor %s failed: %w; nothing was changed", editor, err))
	}
	ctx, stop := signal.NotifyContext(context.WithoutCancel(ctx), os.Interrupt, syscall.SIGTERM) // ignore signals that were sent while editing
	defer stop()
	after, err := e.fromFile(name)
	if err != nil {
		return nil, err
	}
	return e.write(ctx, after)
}

// text returns the initial contents of the file to edit.
func (e *configEdit) text() string {
	var text strings.Builder
	fmt.Fprintf(&text, "# Cluster-wide configuration of %s, version %d. It overrides each node's file and environment.\n", e.Cluster, e.before.Version())
	text.WriteString("# Keys that are not set here use each node's local value. The following keys can be set:\n#\n")
	for _, key := range config.ClusterKeys() {
		fmt.Fprintf(&text, "#   %s: %s\n", key.Name, key.Doc)
	}
	text.WriteString("\n" + e.before.YAML())
	return text.String()
}

// write validates a record, shows the changes, asks for confirmation, and writes the record.
func (e *configEdit) write(ctx context.Context, after *config.Record) (*Edited, error) {
	if err := e.validate(ctx, after); err != nil {
		return nil, err
	}
	changes, diff := compare(e.before, after)
	if len(changes) == 0 && !e.unread {
		e.Sayf("No changes.")
		return e.result(ctx, e.view.Record.Value.Version, changes, e.view), nil
	}
	appliesSettings := func(node admin.ConfigNode) bool { return !node.Unsupported }
	// Removing all settings stays possible, because it ends the warning about rejected ones.
	if len(after.Values()) > 0 && len(e.view.Nodes) > 0 && !slices.ContainsFunc(e.view.Nodes, appliesSettings) {
		return nil, task.Refused(errors.New("the agents of this cluster do not apply cluster-wide settings; nothing was changed; configure them in their own program"))
	}
	if !e.options.DryRun {
		for _, line := range diff {
			e.Sayf("%s", line)
		}
	}
	e.showEffects(config.Changes(e.before, after))
	e.showValueWarnings(after)
	e.showReplacedRules(after)
	if err := dcs.Exposure(e.options.Store); err != nil && !e.options.Config.TrustedNetwork && !exposure.SameAccess(e.before.Values(), after.Values()) {
		e.Sayf("Warning: %v. Nodes without trusted_network hold back changes of %s.", err, exposure.AccessKeys)
	}
	if e.options.DryRun {
		result := e.result(ctx, e.view.Record.Value.Version, changes, e.view)
		result.diff = diff
		return result, task.Exit(task.ExitDiffers, errors.New("the cluster-wide configuration differs; nothing was changed (--dry-run)"))
	}
	if err := e.Confirm(ctx, "Change the configuration of cluster "+e.Cluster+"?"); err != nil {
		return nil, err
	}
	wrote, err := e.writeRecord(ctx, after)
	if errors.Is(err, dcs.ErrConflict) {
		return nil, task.Refused(e.conflictError(ctx))
	}
	if err != nil {
		return nil, e.Explain(ctx, err)
	}
	if !e.options.Wait {
		return e.result(ctx, wrote.Version, changes, e.view), nil
	}
	return e.await(ctx, wrote.Version, changes)
}

// writeRecord writes the record unless someone has changed its values since they were read. The leader
// also rewrites the record, to create it and to show maintenance mode, but leaves the values as they are.
func (e *configEdit) writeRecord(ctx context.Context, after *config.Record) (record.Config, error) {
	wrote, writeErr := e.operator.WriteConfig(ctx, e.view, after.Values(), e.By)
	if !errors.Is(writeErr, dcs.ErrConflict) {
		return wrote, writeErr
	}
	now, err := e.operator.Config(ctx)
	if err != nil || !hasSameValues(e.view, now) {
		return wrote, writeErr
	}
	return e.operator.WriteConfig(ctx, now, after.Values(), e.By)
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

// showEffects prints the warnings about the changes.
func (e *configEdit) showEffects(changes []config.Change) {
	for _, change := range changes {
		switch {
		case change.Key == "mode" && change.After == "async":
			e.Sayf("Warning: in async mode, a failover may lose acknowledged commits.")
		case change.Key == "mode" && change.After == "":
			e.Sayf("The current mode stays in effect; the mode in a node's file applies only to a new cluster.")
		case !change.Live:
			e.Sayf("%s takes effect on each node when pghad restarts.", change.Key)
		}
	}
}

// showValueWarnings prints the warnings about the keys that the record sets.
func (e *configEdit) showValueWarnings(after *config.Record) {
	cfg, err := e.options.Config.WithRecord(after)
	if err != nil {
		return // The record has already been validated.
	}
	for _, warning := range cfg.Warnings() {
		if after.Sets(warning.Key) {
			e.Sayf("Warning: %s: %s.", warning.Key, warning.Sentence)
		}
	}
}

// showReplacedRules warns about the access rules in the local file that the record starts to
// override. They are not part of the record, so they do not appear among its changes.
func (e *configEdit) showReplacedRules(after *config.Record) {
	const key = "postgres.hba"
	cfg, err := e.options.Config.WithRecord(after)
	if err != nil || e.before.Sets(key) || !after.Sets(key) {
		return
	}
	lost := cfg.OverriddenRules()
	for _, rule := range lost {
		e.Sayf("- %s: %s", key, redact.Rule(rule))
	}
	if len(lost) > 0 || e.options.Config.File() == "" {
		e.Sayf("Warning: the new list replaces %s in the file of every node, so clients that rely on those rules can no longer connect. "+
			"Include the rules that you still need and delete the others from the files, or use --unset %[1]s to return to the files.", key)
	}
}

// await waits until the nodes have applied the given version.
func (e *configEdit) await(ctx context.Context, version uint64, changes []Difference) (*Edited, error) {
	t := e.Timing
	limit := cmp.Or(e.options.Timeout, t.TTL+t.ElectionTimeout)
	waiting, cancel := task.WithTimeout(ctx, limit)
	defer cancel()
	var last []string
	view, err := e.operator.AwaitConfig(waiting, version, func(names []string) {
		last = names
		if len(names) > 0 {
			e.Sayf("waiting for %s", strings.Join(names, ", "))
		}
	})
	if err != nil {
		if waiting.Err() != nil {
			err = fmt.Errorf("%w; version %d was written, but these nodes have not applied it yet: %s", task.StopReason(waiting), version, cmp.Or(strings.Join(last, ", "), "unknown, because the store could not be read"))
		}
		return nil, task.Failed(err)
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
		err = task.Failed(fmt.Errorf("version %d was written, but %s", version, strings.Join(refusing, "; ")))
	} else if slices.ContainsFunc(changes, selectsSafeMode) {
		err = e.awaitSecondCopy(waiting, version)
	}
	return e.result(ctx, version, changes, view), err
}

func selectsSafeMode(d Difference) bool {
	var mode string
	if d.Key != "mode" || json.Unmarshal(d.After, &mode) != nil {
		return false
	}
	return mode != "" && !strings.EqualFold(mode, string(quorum.ModeAsync))
}

// awaitSecondCopy waits until the cluster has left async mode. That the nodes have applied the
// configuration does not mean that commits wait yet.
func (e *configEdit) awaitSecondCopy(ctx context.Context, version uint64) error {
	for first := true; ; first = false {
		records, err := e.Records(ctx)
		if err == nil && !isLeavingAsync(records) {
			return nil
		}
		if first {
			e.Sayf("waiting until every commit has a second copy")
		}
		if timectx.Pause(ctx, e.Timing.Observe/4) != nil {
			return task.Failed(fmt.Errorf("%w; version %d was written, but a failover cannot rely on a second copy of each commit yet; "+
				"that takes a streaming replica and two checkpoints; see pghad why", task.StopReason(ctx), version))
		}
	}
}

// isLeavingAsync reports whether the record does not claim a second copy yet. A single node never does,
// and a standby cluster has no commits of its own.
func isLeavingAsync(records stored.Cluster) bool {
	recorded := records.Quorum.Value
	return !records.Follows() && recorded.K == 0 && len(recorded.Members) > 0
}

func (e *configEdit) result(ctx context.Context, version uint64, changes []Difference, view admin.ConfigView) *Edited {
	result := &Edited{
		Changed: !e.options.DryRun && (len(changes) > 0 || e.unread),
		Version: version,
		Changes: changes,
		Nodes:   append([]admin.ConfigNode{}, view.Nodes...),
		waited:  e.options.Wait,
		dryRun:  e.options.DryRun,
	}
	if e.options.Wait {
		result.Overridden = e.showOverridden(ctx)
	}
	return result
}

// showOverridden prints and returns the value of Edited.Overridden.
func (e *configEdit) showOverridden(ctx context.Context) map[string]string {
	records, err := e.Records(ctx)
	if err != nil {
		e.Sayf("Warning: could not check whether ALTER SYSTEM overrides a parameter: %v", err)
		return nil
	}
	overridden := map[string]string{}
	for _, node := range records.Members {
		i := slices.Index(node.Value.WarningCodes, string(warn.ConfigDiffers))
		if i < 0 || i >= len(node.Value.Warnings) {
			continue
		}
		overridden[node.Name] = node.Value.Warnings[i]
		e.Sayf("Warning: node %s: %s.", node.Name, node.Value.Warnings[i])
	}
	return overridden
}

// Decode decodes the configuration record. It returns nil if there is none.
func Decode(view admin.ConfigView) (*config.Record, error) {
	switch {
	case view.Err != nil:
		return nil, view.Err
	case view.Record.Value.Version == 0:
		return nil, nil //nolint:nilnil // a missing record is valid
	}
	return config.DecodeRecord(view.Record.Value)
}

// NodeLines describes which version each node has applied, as YAML comments.
func NodeLines(nodes []admin.ConfigNode) string {
	var text strings.Builder
	for _, n := range nodes {
		fmt.Fprintf(&text, "# node %s has applied version %d", n.Name, n.Version)
		if n.Rejects(n.Version) {
			text.WriteString(" in part")
		}
		if n.Problem != "" {
			fmt.Fprintf(&text, "; %s", strings.Join(strings.Fields(n.Problem), " "))
		}
		if len(n.Pending) > 0 {
			fmt.Fprintf(&text, "; pending a restart of pghad: %s", strings.Join(n.Pending, ", "))
		}
		if len(n.PendingRestart) > 0 {
			fmt.Fprintf(&text, "; pending a restart of PostgreSQL: %s", strings.Join(n.PendingRestart, ", "))
		}
		text.WriteString("\n")
	}
	return text.String()
}
