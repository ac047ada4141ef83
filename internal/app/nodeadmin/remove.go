package nodeadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/timectx"
)

// RemoveOptions holds the arguments of Remove.
type RemoveOptions struct {
	AbandonCAKey bool
	Timeout      time.Duration // 0 selects a timeout that suits a healthy primary

	// Config describes this host, which may be the node's own.
	Config *config.Config
	// Operations returns a client on an endpoint of the store that still works after the removal.
	Operations func(context.Context) (*operation.Client, error)
}

// Removed is the output of remove -o json. The JSON format is stable.
type Removed struct {
	task.Change
	Node    string `json:"node"`
	Removed bool   `json:"removed"`
	// Pending is true if the node stays in the quorum until another replica is streaming.
	Pending bool `json:"pending,omitempty"`
	// Revoked is true if the node's certificates were revoked.
	Revoked bool `json:"revoked,omitempty"`
	// KnownPasswords names the shared passwords on the node's host: api, replication, application, store.
	KnownPasswords []string `json:"known_passwords,omitempty"`

	onWitness bool // a witness acknowledges the commits while the removal is pending
}

// Text describes a completed removal.
func (r *Removed) Text() string {
	return r.Node + " was removed from the quorum; the other nodes will drop their replication slots for it\n"
}

// Remove takes a node out of the quorum and the embedded etcd, and revokes its certificates. If the
// node is this host's service, Remove stops it first.
func Remove(ctx context.Context, s *task.Session, o *admin.Operator, node string, options RemoveOptions) (*Removed, error) {
	cfg := options.Config
	records, err := s.Records(ctx)
	if err != nil {
		return nil, err
	}
	reading := clusterview.NewReading(cfg, records)
	reading.Store = clusterview.InspectEmbeddedStore(ctx, cfg, records)
	place, stops := ownService(ctx, cfg, node)
	_, running := records.Member(node)
	if stops && running && reading.Health().Tolerated == 0 {
		return nil, task.Refused(fmt.Errorf("cannot remove %s while it is running, because the cluster cannot survive the loss of a host; see pghad list", node))
	}
	credentials := credentialsOf(cfg, records, node)
	isRepeated := slices.Contains(records.Removed(), node)
	if err := credentials.checkCAKey(); err != nil && !options.AbandonCAKey && !isRepeated {
		return nil, err
	}
	question := "Is the node permanently down?"
	if stops {
		question = "Stop and disable pghad on this host?"
	}
	if err := s.Confirm(ctx, question, node+" will be removed from the cluster, and the other nodes will drop their replication slots for it."); err != nil {
		return nil, err
	}
	if stops {
		if err := place.Run(ctx, false, io.Discard, "systemctl", "disable", "--now", "pghad.service"); err != nil {
			return nil, fmt.Errorf("systemctl disable --now pghad: %w", err)
		}
		s.Sayf("stopped and disabled pghad.service")
	}

	result := &Removed{Node: node}
	isDownMember := func(m clusterstate.StoreMember) bool { return m.Node == node && !m.Responds }
	hasDownMember := reading.Store != nil && slices.ContainsFunc(reading.Store.Members, isDownMember)
	joinedOnlyStore := hasDownMember && !slices.Contains(clusterstate.Nodes(records), node)
	if !joinedOnlyStore {
		if result, err = removeFromQuorum(ctx, s, o, node, stops, options.Timeout); err != nil {
			return nil, err
		}
	}
	if reading.Store != nil {
		if err := embedded.Remove(ctx, cfg, node); err != nil && !errors.Is(err, embedded.ErrNoMember) {
			return nil, task.Failed(fmt.Errorf("removed %s from the quorum, but not from the embedded etcd: %w; then run pghad remove %[1]s again", node, err))
		}
	}
	// This comes last, because on the node's own host it ends this command's access to the store.
	if credentials.revocable {
		operations, err := options.Operations(ctx)
		if err != nil {
			return nil, err
		}
		if err := operations.RevokeCertificates(ctx, node); err != nil {
			return nil, task.Failed(fmt.Errorf("removed %s, but could not revoke its certificates: %w; run pghad remove %[1]s again on another node", node, err))
		}
	}
	credentials.report(s)
	result.Changed = !isRepeated || hasDownMember || stops && running
	result.Removed = true
	result.Revoked = credentials.revocable
	result.KnownPasswords = credentials.passwords
	switch {
	case result.onWitness:
		return result, task.Failed(fmt.Errorf("the removal is pending: %s stays in the quorum until another replica is streaming, because a witness cannot replace the primary; "+
			"until then, commits have only one copy and failover is not possible, so add a database server with pghad bundle", node))
	case result.Pending:
		return result, task.Failed(fmt.Errorf("the removal is pending: %s stays in the quorum until another replica is streaming; "+
			"commits wait until then, so start or add a replica", node))
	}
	return result, nil
}

// ownService reports whether the node is this host's pghad.service, and the user may stop it.
func ownService(ctx context.Context, cfg *config.Config, node string) (setup.Place, bool) {
	if cfg.Node != node || cfg.File() == "" || !osuser.Privileged() {
		return setup.Place{}, false
	}
	place, err := setup.NewPlace(cfg.File(), "")
	return place, err == nil && place.Managed(ctx)
}

// removeFromQuorum requests the removal, and waits for it unless it needs another replica first.
func removeFromQuorum(ctx context.Context, s *task.Session, o *admin.Operator, node string, justStopped bool, timeout time.Duration) (*Removed, error) {
	err := o.RemoveNode(ctx, node, s.By)
	// The records of a node that was just stopped can outlive it, and a failover may be in progress.
	deadline := time.Now().Add(2*s.Timing.TTL + s.Timing.ElectionTimeout)
	for justStopped && errors.Is(err, admin.ErrRefused) && time.Now().Before(deadline) {
		if err = timectx.Pause(ctx, time.Second/2); err == nil {
			err = o.RemoveNode(ctx, node, s.By)
		}
	}
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	records, err := s.Records(ctx)
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	if clusterstate.RemovalNeedsReplica(records, node) {
		othersRun := len(records.Members) > 1
		onWitness := records.Quorum.Value.HasWitness() && othersRun && !clusterstate.IsWitness(records, node)
		return &Removed{Node: node, Pending: true, onWitness: onWitness}, nil
	}
	waiting, cancel := task.WithTimeout(ctx, cmp.Or(timeout, s.Timing.TTL+s.Timing.ElectionTimeout))
	defer cancel()
	said := ""
	switch err := o.AwaitRemoval(waiting, node, func(tracker string) { said = tracker }); {
	case err != nil && waiting.Err() != nil:
		return nil, task.Failed(fmt.Errorf("%w; the request remains in effect, but %s is still in the quorum; the primary reports: %s",
			task.StopReason(waiting), node, cmp.Or(said, "nothing")))
	case err != nil:
		return nil, s.Explain(ctx, err)
	}
	return &Removed{Node: node}, nil
}
