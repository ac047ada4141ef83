package cli

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// nodeFlags holds the flags of commands that call the nodes' REST API.
type nodeFlags struct {
	clientFlags
	role        string
	pending     bool
	yes         bool
	leader      bool
	withoutCopy bool
	timeout     time.Duration
	at          string // "" means immediately
	cancel      bool   // cancel the scheduled operation
}

func (f *nodeFlags) addCommon(cmd *cobra.Command) {
	f.clientFlags.add(cmd)
	cmd.Flags().BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	addDuration(cmd.Flags(), &f.timeout, "timeout", 10*time.Minute, "maximum `DURATION` to wait")
}

func (a *app) reload() *cobra.Command {
	var flags nodeFlags
	cmd := &cobra.Command{
		Use:   "reload [NODE...]",
		Short: "Reload the configuration of nodes",
		Long: `reload makes the given nodes, or all nodes, reload their configuration files, like
systemctl reload pghad. PostgreSQL parameters that require a restart appear as pending
in pghad list. pghad settings that require a restart are listed in the node's log.

The command stops at the first node whose file is invalid, or has a new access rule that
the cluster-wide postgres.hba overrides. It does not wait for a node to apply the change,
so check the node's log for the result.`,
		Example: "  pghad reload\n  pghad reload orders-2",
		RunE: a.onNodes(&flags, func(ctx context.Context, r *nodeRun) error {
			for _, node := range r.nodes {
				if err := r.ask(ctx, node, "/reload", nil); err != nil {
					return err
				}
				r.app.sayf("%s is reloading its configuration", node.Name)
			}
			return nil
		}),
	}
	flags.addCommon(cmd)
	cmd.Flags().Lookup("yes").Usage = "accepted for consistency with other commands; reload never asks for confirmation"
	return cmd
}

func (a *app) reinit() *cobra.Command {
	var flags nodeFlags
	cmd := &cobra.Command{
		Use:   "reinit NODE",
		Short: "Re-clone a replica",
		Long: `reinit replaces the data directory of a replica with a new clone, and shows the
progress. It asks for confirmation first. The node refuses if its data is needed, that
is, if fewer nodes would have the acknowledged commits than the replication mode
guarantees.

reinit also decides for a node that preserves its data because it may hold commits that
the primary lacks. The old data directory is then kept. If there is no room for it,
reinit asks again.

A replica keeps its old data until the clone is complete, so it needs room for both. A
witness discards its WAL and receives it again.

If --timeout expires or you press Ctrl-C, the clone continues; see pghad list.`,
		Example: "  pghad reinit orders-3",
		RunE: a.onNodes(&flags, func(ctx context.Context, r *nodeRun) error {
			reinit := func(node stored.Host) error { return r.reinit(ctx, node, flags) }
			if err := r.each(ctx, "reinit", newReclone(r.records, r.nodes[0]), reinit); err != nil {
				return err
			}
			return r.printDone()
		}),
	}
	flags.addCommon(cmd)
	cmd.Flags().BoolVar(&flags.leader, "from-leader", false, "clone from the primary, even if another node has the clonefrom tag")
	cmd.Flags().BoolVar(&flags.withoutCopy, "without-copy", false, "discard preserved data if there is no room to keep it after the clone")
	return cmd
}

// reinit requests a re-clone. If the node has no room to keep its preserved data, reinit prompts
// before that data is lost. The --yes option does not answer that question.
func (r *nodeRun) reinit(ctx context.Context, node stored.Host, flags nodeFlags) error {
	body := map[string]any{"from_leader": flags.leader}
	err := r.ask(ctx, node, "/reinitialize", body)
	if status, ok := errors.AsType[*api.StatusError](err); !ok || status.Status != http.StatusInsufficientStorage {
		return err
	}
	if flags.yes && !flags.withoutCopy {
		return fmt.Errorf("%w; free some space, or use --without-copy to lose that data", err)
	}
	if !flags.withoutCopy {
		if err := r.app.confirm(ctx, node.Name+" has no room to keep its old data directory. The commits that only this node has will be lost for good. Continue?"); err != nil {
			return err
		}
	}
	body["without_copy"] = true
	return r.ask(ctx, node, "/reinitialize", body)
}

// nodeRun holds the state of one reload, restart or reinit command.
type nodeRun struct {
	app     *app
	client  *client
	records stored.Cluster // as of the start of the command
	nodes   []stored.Host  // replicas first
	send    func(ctx context.Context, peer ha.Peer, method, path string, body, into any) error
	begun   time.Time
	stops   map[string]*plannedStop // of an immediate restart
}

// onNodes returns a command function that selects the nodes, asks for confirmation, and calls the
// work function.
func (a *app) onNodes(flags *nodeFlags, work func(context.Context, *nodeRun) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, names []string) error {
		a.begun = true
		if err := a.checkCanConfirm(flags.yes || flags.cancel || cmd.Name() == "reload"); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeoutCause(cmd.Context(), flags.timeout, fmt.Errorf("timed out after %s", flags.timeout))
		defer cancel()
		c, err := a.openFor(ctx, flags.clientFlags, true)
		if err != nil {
			return err
		}
		defer c.close()
		records, err := c.records(ctx)
		if err != nil {
			return err
		}
		r := &nodeRun{app: a, client: c, records: records, begun: time.Now()}
		if _, is := records.Member(c.cfg.Cluster); len(names) > 0 && names[0] == c.cfg.Cluster && !is {
			names = names[1:] // patronictl takes the cluster name as the first argument
		}
		if cmd.Name() == "reinit" && len(names) != 1 {
			return &usageError{errors.New("reinit requires exactly one node")}
		}
		if cmd.Name() == "restart" && !flags.cancel {
			records, err = withoutWitnesses(records, names)
		}
		if err == nil {
			r.nodes, err = chooseNodes(records, names, flags.role, flags.pending)
		}
		restartsPending := flags.pending && !flags.cancel
		if restartsPending && errors.Is(err, errNoNodes) && len(records.Members) > 0 {
			return a.print("no running node that matches needs a restart\n")
		}
		if err == nil && cmd.Name() != "reload" {
			err = requireAPIs(r.nodes)
		}
		if err != nil {
			return &outcomeError{code: ExitRefused, err: err}
		}
		asker, err := localnode.OpenClient(c.cfg)
		if err != nil {
			return err
		}
		defer asker.Close()
		r.send = asker.Ask
		r.stops = map[string]*plannedStop{}
		if cmd.Name() == "restart" && !flags.cancel && flags.at == "" {
			r.announceRestarts(ctx)
		}
		if cmd.Name() != "reload" && !flags.yes && !flags.cancel {
			if err := a.confirm(ctx, r.question(cmd.Name(), records.Leader.Holder, flags.at)); err != nil {
				return err
			}
		}
		return work(ctx, r)
	}
}

var errNoNodes = errors.New("no nodes match the given filters; nothing was changed")

// requireAPIs returns an error if one of the nodes cannot receive requests.
func requireAPIs(nodes []stored.Host) error {
	for _, node := range nodes {
		if node.Value.APIURL == "" {
			return fmt.Errorf("%s has no REST API address; set api.listen on that node, or API in its Go program", node.Name)
		}
	}
	return nil
}

// withoutWitnesses removes the witnesses from the members. It fails if one of them is named.
func withoutWitnesses(records stored.Cluster, names []string) (stored.Cluster, error) {
	for _, name := range names {
		if clusterstate.IsWitness(records, name) {
			return records, fmt.Errorf("%s is a witness and runs no PostgreSQL server; nothing was changed", name)
		}
	}
	records.Members = slices.DeleteFunc(slices.Clone(records.Members), func(h stored.Host) bool { return h.Value.Witness })
	return records, nil
}

// chooseNodes returns the nodes that match the names and filters, with the leader last.
func chooseNodes(records stored.Cluster, names []string, role string, pending bool) ([]stored.Host, error) {
	if !slices.Contains([]string{"", "primary", "replica"}, role) {
		return nil, fmt.Errorf("invalid role %q: expected primary or replica", role)
	}
	var chosen, last []stored.Host
	var known []string
	for _, node := range records.Members {
		known = append(known, node.Name)
		leads := node.Name == records.Leader.Holder
		matchesName := len(names) == 0 || slices.Contains(names, node.Name)
		matchesRole := role == "" || leads == (role == "primary")
		matchesPending := !pending || len(node.Value.Pending) > 0
		if !matchesName || !matchesRole || !matchesPending {
			continue
		}
		if leads {
			last = append(last, node)
			continue
		}
		chosen = append(chosen, node)
	}
	for _, name := range names {
		if slices.Contains(absentNodes(records), name) {
			return nil, fmt.Errorf("pghad is not running on node %s; nothing was changed", name)
		}
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown node %q; the nodes are %s", name, strings.Join(known, ", "))
		}
	}
	chosen = append(chosen, last...)
	if len(chosen) == 0 {
		return nil, errNoNodes
	}
	return chosen, nil
}

// absentNodes returns the nodes of the cluster whose agents are not running.
func absentNodes(records stored.Cluster) (absent []string) {
	for name := range records.Status.Value.Nodes {
		if _, running := records.Member(name); !running {
			absent = append(absent, name)
		}
	}
	slices.Sort(absent)
	return absent
}

// names returns the names of the selected nodes.
func (r *nodeRun) names() []string {
	names := make([]string, len(r.nodes))
	for i, node := range r.nodes {
		names[i] = node.Name
	}
	return names
}

func (r *nodeRun) question(command, leader, at string) string {
	names := r.names()
	switch {
	case at != "":
		return fmt.Sprintf("PostgreSQL on %s will be restarted at %s, which terminates its sessions. Continue?", strings.Join(names, ", "), at)
	case command == "reinit" && r.nodes[0].Value.Witness:
		return fmt.Sprintf("The witness %s will discard its WAL and receive it again. Until then, it provides no redundancy. Continue?", names[0])
	case command == "reinit" && r.nodes[0].Value.Preserved != "":
		return fmt.Sprintf("%s may hold commits that no other node has. Its data directory will be set aside and replaced by a new clone. Continue?", names[0])
	case command == "reinit":
		return fmt.Sprintf("The data directory of %s will be replaced by a new clone. Until the clone finishes, %s provides no redundancy. Continue?", names[0], names[0])
	case slices.Contains(names, leader):
		return fmt.Sprintf("PostgreSQL on %s will be restarted, which terminates its sessions. Clients cannot write while %s restarts. Continue?", strings.Join(names, ", "), leader)
	}
	return fmt.Sprintf("PostgreSQL on %s will be restarted, which terminates its sessions. Continue?", strings.Join(names, ", "))
}

func (r *nodeRun) ask(ctx context.Context, node stored.Host, path string, body any) error {
	return r.request(ctx, node, http.MethodPost, path, body)
}

func (r *nodeRun) request(ctx context.Context, node stored.Host, method, path string, body any) error {
	if err := requireAPIs([]stored.Host{node}); err != nil {
		return err
	}
	return r.send(ctx, ha.Peer{Name: node.Name, APIURL: node.Value.APIURL}, method, path, body, nil)
}

// each calls the do function for one node at a time, and waits for that node to return to service
// before it continues. The clone argument is nil unless the operation is a re-clone.
func (r *nodeRun) each(ctx context.Context, what string, clone *reclone, do func(stored.Host) error) error {
	for i, node := range r.nodes {
		r.app.sayf("%6.1fs  %s %s (%d of %d)", time.Since(r.begun).Seconds(), what, node.Name, i+1, len(r.nodes))
		if err := do(node); err != nil {
			return fmt.Errorf("%s: %w; the remaining nodes were skipped", node.Name, err)
		}
		err := r.await(ctx, node.Name, clone)
		if errors.Is(err, errCopyFailed) {
			return &outcomeError{code: ExitFailed, err: fmt.Errorf("%s: %w", node.Name, err)}
		}
		if err != nil {
			if skipped := r.names()[i+1:]; len(skipped) > 0 {
				err = fmt.Errorf("%w; skipped: %s", err, strings.Join(skipped, ", "))
			}
			return &outcomeError{code: ExitUnknown, err: fmt.Errorf("%s has not returned to service yet: %w; see pghad list", node.Name, err)}
		}
	}
	return nil
}

func (r *nodeRun) printDone() error {
	return r.app.print(fmt.Sprintf("done: %d of %d nodes in %.1fs\n", len(r.nodes), len(r.nodes), time.Since(r.begun).Seconds()))
}

// errCopyFailed is the error for a re-clone that started but failed.
var errCopyFailed = errors.New("re-clone failed")

// reclone recognizes the outcome of a re-clone that a node has accepted.
type reclone struct {
	incarnation string // of the old data
	// alongside is true if the node is expected to keep its incarnation. It does so if the WAL of a
	// witness would be useless without its old data.
	alongside bool
	reported  string // the failure that outcome has returned, which stays published until the next clone starts
}

func newReclone(records stored.Cluster, node stored.Host) *reclone {
	recorded := records.Quorum.Value.Config
	self := quorum.Member{Node: node.Name, Incarnation: node.Value.Incarnation}
	otherReplicas := slices.DeleteFunc(slices.Clone(recorded.Members), func(m quorum.Member) bool {
		return m == self || m.IsWitness()
	})
	isQuorumServer := recorded.InD(self) && !self.IsWitness()
	// Without this node, commits would depend on a witness.
	witnessNeeded := recorded.HasWitness() && len(otherReplicas) < recorded.K
	return &reclone{incarnation: self.Incarnation, alongside: isQuorumServer && witnessNeeded}
}

// outcome reports whether a member record describes the new data, or returns the error of the
// clone. It reports true if c is nil.
func (c *reclone) outcome(member stored.Member) (replaced bool, err error) {
	switch {
	case c == nil:
		return true, nil
	case member.Incarnation == c.incarnation && !c.alongside, member.CopyFailed != "" && member.CopyFailed == c.reported:
		return false, nil
	case member.CopyFailed != "":
		c.reported = member.CopyFailed
		return false, fmt.Errorf("%w: %s; the node keeps its previous data and retries with backoff", errCopyFailed, member.CopyFailed)
	}
	// A node that clones alongside its data has asked the primary first. It publishes that question
	// until the clone is in place, and then the minimum recovery point until it has reached it.
	return member.Incarnation != c.incarnation || member.Rejoin == "" && member.Floor == nil, nil
}

// isInService reports whether a node is a primary that accepts clients, or a working replica. The
// replaced argument is false while a re-clone has not produced the new data.
func isInService(records stored.Cluster, name string, replaced bool) bool {
	if records.Leader.Holder == name && records.Status.Value.Gate == "open" {
		return true
	}
	member, _ := records.Member(name)
	// A delayed replica streams again only after its delay, which may be hours.
	return replaced && (member.State == "streaming" || member.ReplayDelayed)
}

// await waits until the named node is in service, and prints its progress in the meantime.
func (r *nodeRun) await(ctx context.Context, name string, clone *reclone) error {
	said := ""
	for {
		records, err := r.client.records(ctx)
		if err == nil {
			member, _ := records.Member(name)
			replaced, err := clone.outcome(member)
			if err != nil {
				return err
			}
			if isInService(records, name, replaced) {
				return nil
			}
			now := member.Why
			if member.Progress != nil {
				now = clusterstate.ProgressText(*member.Progress)
			}
			if now != "" && now != said {
				said = now
				r.app.sayf("%6.1fs  %s: %s", time.Since(r.begun).Seconds(), name, said)
			}
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return stopReason(ctx)
		}
	}
}
