package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// startAgain starts a server that has exited, with its previous upstream.
func (f *follower) startAgain(ctx context.Context, up pg.Upstream) error {
	err := f.startStandby(ctx, up)
	if err == nil || follow.IsDataError(err) {
		f.replica.Stream.Restarts++
	}
	return err
}

// restartForStream restarts a server that cannot stream although its upstream is reachable.
//
// Replicas restart one at a time so that the others keep serving reads. The node holds the
// `remaster` lock only while the server stops and starts, and waits for nothing else in that time.
// If commits are waiting for this node, it restarts even without the lock.
func (f *follower) restartForStream(ctx context.Context, up pg.Upstream, needed bool) error {
	lease, err := f.takeRemaster(ctx)
	if lease != nil {
		defer f.release(ctx, lease)
	} else if !needed {
		f.why = fmt.Sprintf("not streaming from %s; waiting for another node to finish its restart before restarting (%s)", up.Address(), err)
		return nil
	}
	f.replica.Stream.Restarted()
	f.cfg.Logger.WarnContext(ctx, "replication cannot start although the primary is reachable; restarting PostgreSQL",
		"primary", up.Address(), "time", f.replica.Stream.Restarts)
	return f.restartIsolated(ctx)
}

// identify queries an upstream's identity and verifies that it has the cluster's system identifier.
func (f *follower) identify(ctx context.Context, system string, to follow.Pointed) (*pg.Remote, error) {
	asked, cancel := f.request(ctx, "asking "+to.Upstream.Address()+" for its identity")
	defer cancel()
	remote, err := f.cfg.Postgres.Identify(asked, to.Upstream)
	if err != nil {
		return nil, err
	}
	if remote.SystemID != system {
		// Do not return ErrForeignData, which would terminate the node. The local data is fine.
		return nil, fmt.Errorf("the server at %s, which should be %s, has system identifier %s instead of %s; check which server is listening on that address",
			to.Upstream.Address(), cmp.Or(to.Node, "the source cluster"), remote.SystemID, system)
	}
	return &remote, nil
}

// checkStream diagnoses why the server cannot stream from up, if the controller supports that.
func (f *follower) checkStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	checker, can := f.cfg.Postgres.(StreamChecker)
	if !can {
		return nil
	}
	ctx, cancel := f.request(ctx, "asking "+up.Address()+" for its WAL")
	defer cancel()
	if err := checker.CheckStream(ctx, up, own); err != nil {
		return fmt.Errorf("check the stream: %w", err)
	}
	return nil
}

// takeRemaster tries to acquire the `remaster` lock. It returns a nil lease if another node holds
// the lock or the outcome is unknown.
func (f *follower) takeRemaster(ctx context.Context) (*lock.Lease, error) {
	asked, cancel := f.request(ctx, "acquiring the remaster lock")
	defer cancel()
	return f.locker.TryAcquire(asked, f.keys.Remaster(), []byte(f.cfg.Name))
}

// restartIsolated stops the server and starts it as an isolated standby. A clone that has not
// reached its minimum recovery point stays stopped. A failed start is retried and counted by a
// later call of isolate.
func (f *follower) restartIsolated(ctx context.Context) error {
	bounded, cancel := timectx.With(ctx, f.cfg.Clock, f.cfg.Timing.ElectionTimeout, "fast shutdown")
	defer cancel()
	if err := f.server.stop(bounded, pg.StopFast); err != nil || f.memory.State().BelowFloor() {
		return err
	}
	if err := f.startStandby(ctx, pg.Upstream{}); err != nil {
		if ctx.Err() != nil || !errors.Is(err, errStart) {
			return err
		}
		f.cfg.Logger.WarnContext(ctx, "could not restart PostgreSQL; will retry", "error", err)
	}
	return nil
}
