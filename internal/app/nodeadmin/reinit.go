package nodeadmin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
)

// ReinitOptions holds the arguments of Reinit.
type ReinitOptions struct {
	FromLeader  bool
	WithoutCopy bool // discard preserved data if there is no room to keep it
	Unattended  bool // the user has agreed in advance, and cannot be prompted
}

// Reinit re-clones the named node, and waits until it is in service again.
func (a *Agents) Reinit(ctx context.Context, names []string, options ReinitOptions) (*Result, error) {
	names = a.withoutClusterName(names)
	if len(names) != 1 {
		return nil, task.Usage(errors.New("reinit requires exactly one node"))
	}
	nodes, err := chooseNodes(a.records, names, "", false)
	if err == nil {
		err = requireAPIs(nodes)
	}
	if err != nil {
		return nil, task.Refused(err)
	}
	if err := a.connect(nodes); err != nil {
		return nil, err
	}
	if err := a.Confirm(ctx, reinitQuestion(nodes[0])); err != nil {
		return nil, err
	}
	request := func(node stored.Host) error { return a.requestReinit(ctx, node, options) }
	if err := a.each(ctx, "reinit", newReclone(a.records, nodes[0]), request); err != nil {
		return nil, err
	}
	return a.done(ctx), nil
}

func reinitQuestion(node stored.Host) string {
	switch {
	case node.Value.Witness:
		return fmt.Sprintf("The witness %s will discard its WAL and receive it again. Until then, it provides no redundancy. Continue?", node.Name)
	case node.Value.Preserved != "":
		return fmt.Sprintf("%s may hold commits that no other node has. Its data directory will be set aside and replaced by a new clone. Continue?", node.Name)
	}
	return fmt.Sprintf("The data directory of %s will be replaced by a new clone. Until the clone finishes, %[1]s provides no redundancy. Continue?", node.Name)
}

// requestReinit requests a re-clone. If the node has no room to keep its preserved data, it prompts
// before that data is lost. The --yes option does not answer that question.
func (a *Agents) requestReinit(ctx context.Context, node stored.Host, options ReinitOptions) error {
	body := map[string]any{"from_leader": options.FromLeader}
	err := a.ask(ctx, node, "/reinitialize", body)
	if status, ok := errors.AsType[*api.StatusError](err); !ok || status.Status != http.StatusInsufficientStorage {
		return err
	}
	if options.Unattended && !options.WithoutCopy {
		return fmt.Errorf("%w; free some space, or use --without-copy to lose that data", err)
	}
	if !options.WithoutCopy {
		if err := a.Confirm(ctx, node.Name+" has no room to keep its old data directory. The commits that only this node has will be lost for good. Continue?"); err != nil {
			return err
		}
	}
	body["without_copy"] = true
	return a.ask(ctx, node, "/reinitialize", body)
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
