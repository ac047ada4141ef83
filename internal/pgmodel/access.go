package pgmodel

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// roleChange is a WAL record that revokes or restores the replication role's right to log in.
type roleChange struct {
	record *Record
	locked bool
}

// LockRole runs ALTER ROLE ... NOLOGIN for the replication role on a primary. Each server that has
// replayed the change refuses new connections from other servers, until it replays the repair by
// KeepAccess or the returned function is called. Existing streams continue. The model has no
// separate role for witnesses.
func (c *Cluster) LockRole(node string) (undo func(), err error) {
	change := &roleChange{locked: true}
	undo = func() {
		_ = c.do("the replication role is unlocked", func() error { change.locked = false; return nil }) // cannot fail
	}
	return undo, c.write(node, "the replication role is locked", func(p *process) { p.alterRole(change) })
}

func (p *process) alterRole(change *roleChange) {
	change.record = p.insert(KindFiller, nil)
	p.s.c.roleChanges = append(p.s.c.roleChanges, change)
}

// roleIsLocked reports whether the replication role cannot log in to this server. A witness has no
// roles.
func (p *process) roleIsLocked() bool {
	for _, change := range slices.Backward(p.s.c.roleChanges) {
		applied := p.phase == phasePrimary || change.record.End <= p.replayed
		if applied && p.s.disk.wal.contains(change.record) {
			return change.locked && !p.s.Witness
		}
	}
	return false
}

// errPeerRejected is the response of a server whose rejectsPeers is true.
var errPeerRejected = errors.New("replication login rejected")

// rejectsPeers reports whether the server rejects other servers, although it accepts clients.
func (p *process) rejectsPeers() bool { return p.s.has(NoReplication) || p.roleIsLocked() }

// KeepAccess implements pg.Controller. The repair does not wait for standbys.
func (k *Controller) KeepAccess(ctx context.Context) error {
	ctx, done, err := k.begin(ctx, "maintain replication role")
	if err != nil {
		return err
	}
	defer done()
	return k.session(ctx, "role/repair", func(p *process) error {
		if !p.writable() {
			return fmt.Errorf("%s is not a primary", k.s.Name)
		}
		if p.roleIsLocked() {
			p.alterRole(&roleChange{})
			p.flush()
		}
		return nil
	})
}

// TryAccess implements pg.Controller. The model does not distinguish the connection of a rewind.
func (k *Controller) TryAccess(ctx context.Context, up pg.Upstream, _ bool) error {
	return k.remote(ctx, "look/access", up, func(*process) error { return nil })
}
