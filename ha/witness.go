package ha

import (
	"context"
	"errors"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/pg"
)

// A node is a witness if its controller has pg.FeatureWitness. It runs the same loop as a replica
// that may not be promoted. This file contains the differences.

// isWitness reports whether the node stores only WAL.
func (e *env) isWitness() bool { return e.witness }

// checkKind rejects a saved state of the wrong kind. Other nodes identify a witness by its
// incarnation, so a node can change its kind only together with its state.
func (e *env) checkKind() error {
	const remedy = "; to change the kind of this node, remove it from the cluster and start it with an empty state directory"
	switch self := e.self(); {
	case e.isWitness() && e.cfg.Bootstrap:
		return errors.New("a witness cannot create a cluster; set Bootstrap on a node that has a data directory")
	case self.Incarnation == "" || self.IsWitness() == e.isWitness():
		return nil
	case e.isWitness():
		return errors.New("this node is configured as a witness, but its saved state belongs to a database server" + remedy)
	default:
		return errors.New("this node is configured as a database server, but its saved state belongs to a witness" + remedy)
	}
}

// incarnationFrom returns a new incarnation for a random nonce.
func (e *env) incarnationFrom(nonce string) string {
	if e.isWitness() {
		return quorum.WitnessIncarnation(nonce[:8])
	}
	return nonce[:8]
}

// keepWAL passes the position that the other nodes need to a witness. The node must be following
// the term of the records, or be about to discard its WAL. Otherwise that WAL may have commits that
// no other node has.
func (e *env) keepWAL(ctx context.Context, records Records) {
	if e.isWitness() {
		from, _ := clusterstate.NeededWAL(records)
		e.cfg.Postgres.KeepWAL(ctx, from)
	}
}

// witnessStep replaces the reconcile step of a witness that must not stream or has to be started.
// It reports whether it did.
func (n *Node) witnessStep(ctx context.Context, plan role.Plan, v observation) (done bool, err error) {
	if !n.isWitness() {
		return false, nil
	}
	if v.storeErr != nil { // the witness may be a quorum member, for which commits wait
		return false, nil //nolint:nilerr // the ordinary step handles a store error
	}
	following := plan.Action == role.Follow || plan.Action == role.FollowCluster
	inMaintenance := plan.Action == role.Keep
	if !following && !inMaintenance { // other plans, such as voting, apply as on a replica
		return false, nil
	}
	recorded := n.isRecordedIn(v.recorded())
	hasCompleteWAL := v.data == role.DataPresent && !belowMinRecoveryPoint(n.memory.State())
	switch {
	case !recorded && n.settings.NoSync: // such a witness must not see the data
	// A witness stops with its agent, and no operator can start it by hand. See follow.State.Watch.
	case inMaintenance && v.server.Ended() && hasCompleteWAL:
		if err := n.memory.Update(func(s *LocalState) { s.Detached = true }); err != nil {
			return true, err
		}
		return true, n.server.startStandby(ctx, pg.Upstream{})
	default:
		return false, nil
	}
	n.publisher.releaseMemberLock(ctx)
	if v.server.Ended() {
		return true, nil
	}
	return true, n.server.stop(ctx, pg.StopFast)
}
