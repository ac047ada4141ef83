// Package nodeadmin implements the commands that act on single nodes of a running cluster: reload,
// restart, reinit and remove.
package nodeadmin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// Agents runs one reload, restart or reinit command through the nodes' REST API.
type Agents struct {
	*task.Session
	cfg     *config.Config // with the API credentials
	records stored.Cluster // as of the start of the command
	clock   task.Stopwatch

	// These fields are set by connect.
	nodes  []stored.Host // replicas first
	client interface {
		Ask(ctx context.Context, peer ha.Peer, method, path string, body, into any) error
		Close()
	}
}

// Open reads the cluster's records. The caller must close the result.
func Open(ctx context.Context, s *task.Session, cfg *config.Config) (*Agents, error) {
	records, err := s.Records(ctx)
	if err != nil {
		return nil, err
	}
	return &Agents{Session: s, cfg: cfg, records: records, clock: task.StartStopwatch(s)}, nil
}

// Close closes the connections to the agents.
func (a *Agents) Close() {
	if a.client != nil {
		a.client.Close()
	}
}

// connect selects the nodes of the command, and creates the client for their agents.
func (a *Agents) connect(nodes []stored.Host) error {
	client, err := localnode.OpenClient(a.cfg)
	if err != nil {
		return err
	}
	a.nodes = nodes
	a.client = client
	return nil
}

// Result is the output of a successful command with -o json. The JSON format is stable.
type Result struct {
	task.Change
	Nodes []string `json:"nodes"` // the nodes that the command has acted on
	text  string
}

// Text describes the outcome.
func (r *Result) Text() string { return r.text }

func (a *Agents) result(text string) *Result {
	return &Result{Changed: len(a.nodes) > 0, Nodes: a.names(), text: text}
}

// done returns the result of a restart or re-clone, once the records show it.
func (a *Agents) done(ctx context.Context) *Result {
	a.AwaitPublished(ctx, a.records, func(node stored.Host) string {
		switch {
		case !slices.Contains(a.names(), node.Name):
			return ""
		case len(node.Value.Pending) > 0:
			return "still needs a restart"
		case node.Value.Progress != nil:
			return "reports: " + clusterstate.ProgressText(*node.Value.Progress)
		}
		return ""
	})
	return a.result(fmt.Sprintf("done: %d of %d nodes in %.1fs\n", len(a.nodes), len(a.nodes), a.clock.Elapsed().Seconds()))
}

// Reload makes the named nodes, or all nodes, reload their configuration.
func (a *Agents) Reload(ctx context.Context, names []string) (*Result, error) {
	nodes, err := chooseNodes(a.records, a.withoutClusterName(names), "", false)
	if err != nil {
		return nil, task.Refused(err)
	}
	if err := a.connect(nodes); err != nil {
		return nil, err
	}
	for _, node := range nodes {
		if err := a.ask(ctx, node, "/reload", nil); err != nil {
			return nil, err
		}
		a.Sayf("%s has reloaded its configuration", node.Name)
	}
	// Only the nodes know what their files change, so they get the time to observe their servers.
	_ = timectx.Pause(ctx, a.Timing.Observe) // The reload is done in any case.
	a.AwaitPublished(ctx, a.records, func(stored.Host) string { return "" })
	return a.result(""), nil
}

// withoutClusterName removes the cluster's name, which patronictl takes as the first argument.
func (a *Agents) withoutClusterName(names []string) []string {
	if _, isNode := a.records.Member(a.Cluster); len(names) > 0 && names[0] == a.Cluster && !isNode {
		return names[1:]
	}
	return names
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
func (a *Agents) names() []string {
	names := make([]string, len(a.nodes))
	for i, node := range a.nodes {
		names[i] = node.Name
	}
	return names
}

func (a *Agents) ask(ctx context.Context, node stored.Host, path string, body any) error {
	return a.request(ctx, node, http.MethodPost, path, body)
}

func (a *Agents) request(ctx context.Context, node stored.Host, method, path string, body any) error {
	if err := requireAPIs([]stored.Host{node}); err != nil {
		return err
	}
	return a.client.Ask(ctx, ha.Peer{Name: node.Name, APIURL: node.Value.APIURL}, method, path, body, nil)
}

// each calls the do function for one node at a time, and waits for that node to return to service
// before it continues. The clone argument is nil unless the operation is a re-clone.
func (a *Agents) each(ctx context.Context, what string, clone *reclone, do func(stored.Host) error) error {
	for i, node := range a.nodes {
		a.clock.Stepf("%s %s (%d of %d)", what, node.Name, i+1, len(a.nodes))
		if err := do(node); err != nil {
			return fmt.Errorf("%s: %w; the remaining nodes were skipped", node.Name, err)
		}
		err := a.await(ctx, node.Name, clone)
		if errors.Is(err, errCopyFailed) {
			return task.Failed(fmt.Errorf("%s: %w", node.Name, err))
		}
		if err != nil {
			if skipped := a.names()[i+1:]; len(skipped) > 0 {
				err = fmt.Errorf("%w; skipped: %s", err, strings.Join(skipped, ", "))
			}
			return task.Unknown(fmt.Errorf("%s has not returned to service yet: %w; see pghad list", node.Name, err))
		}
	}
	return nil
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
func (a *Agents) await(ctx context.Context, name string, clone *reclone) error {
	said := ""
	for {
		records, err := a.Records(ctx)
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
				a.clock.Stepf("%s: %s", name, said)
			}
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return task.StopReason(ctx)
		}
	}
}
