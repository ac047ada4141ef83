package ha

import (
	"context"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
)

// withdraw is the housekeeping of a stray node, whose data does not belong to the cluster in the
// store. It publishes only the lock strays/<host>. Its name, its terms and its saved records could
// all be mistaken for those of one of the cluster's nodes.
func (p *publisher) withdraw(ctx context.Context, v observation) {
	p.releaseMemberLock(ctx)
	p.releaseAlive(ctx)
	for _, h := range v.records.Members {
		if key := p.keys.Member(h.Name); h.Name == p.cfg.Name && h.Session == leasing.LockerOf(p.locker).InForce() {
			err := p.commit(ctx, "", dcs.Txn{If: []dcs.Guard{h.Guard(key)}, Then: []dcs.Op{{Key: key, Delete: true}}})
			if err != nil {
				p.cfg.Logger.DebugContext(ctx, "could not delete the member record", "error", err)
			}
		}
	}
	p.hold(ctx, &p.stray, p.keys.Stray(p.cfg.Name), string(stored.Encode(stored.Stray{
		Format: stored.Format, Place: p.cfg.Place, ConnURL: p.connURL(), Why: v.staleReason,
	})))
}

// stopLostServer stops the server of a stray node that was declared lost. Unlike other strays, it has
// an address that the cluster's clients use, and they must not read from another history. A primary
// is stopped when its term ends.
func (n *Node) stopLostServer(ctx context.Context, v observation) error {
	if v.server.Ended() || n.leader.active() || n.memory.State().Maintenance {
		return nil
	}
	n.cfg.Logger.WarnContext(ctx, "stopping PostgreSQL", "because", v.staleReason)
	return n.server.stopWithin(ctx, n.cfg.Timing.TTL)
}

// connURL returns the address that this node publishes for its server.
func (e *env) connURL() string {
	var own stored.Member
	own.SetAddress(e.cfg.Host, e.cfg.Port)
	return own.ConnURL
}
