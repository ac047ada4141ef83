// Package wiring connects the five pieces of package ha in one control loop, which takes a cluster
// through switchovers and failovers. Its test runs on hatest.Fixture, with an in-memory store and a
// mock clock.
//
// The loop starts from a running cluster, and neither restarts a primary nor rebuilds a diverged
// node. It checks the leader's lease only between steps. See examples/agent for a daemon that is safe
// on real servers.
package wiring

import (
	"context"
	"errors"
	"fmt"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/examples/pieces"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/pg"
)

// node holds the pieces of one node.
type node struct {
	self     quorum.Member
	store    dcs.Store
	keys     record.Keys
	clock    clock.Clock
	memory   *ha.Memory
	upstream func(node string) (pg.Upstream, error)

	locker      *ha.Locker
	postgres    ha.PostgresController
	elector     *ha.Elector
	coordinator *ha.SwitchoverCoordinator
	tracker     *ha.QuorumTracker // nil unless the server is the primary

	office     *ha.Office // nil unless the node is the leader
	barrier    pg.LSN     // the quorum must flush this position before clients may connect
	following  uint64     // the term whose primary the server follows
	memberLock *ha.Lease  // held while the server streams
}

// init creates the pieces that last as long as the node.
func (n *node) init() (err error) {
	n.elector, err = ha.NewElector(ha.ElectorConfig{
		Store: n.store, Locker: n.locker, Keys: n.keys, Postgres: n.postgres, Memory: n.memory, Name: n.self.Node, Clock: n.clock,
	})
	if err != nil {
		return err
	}
	n.coordinator, err = ha.NewSwitchoverCoordinator(ha.SwitchoverConfig{
		Store: n.store, Keys: n.keys, Postgres: n.postgres, Memory: n.memory, Name: n.self.Node, Clock: n.clock,
	})
	return err
}

// step observes the server and the store, and takes one action. Call it again after an error.
func (n *node) step(ctx context.Context) error {
	if n.office != nil && n.office.Lease.Check() != nil {
		return n.stepDown(ctx)
	}
	server, err := n.postgres.Status(ctx)
	if err != nil {
		return err
	}
	records, err := ha.ReadRecords(ctx, n.store, n.keys)
	switch {
	case err != nil:
		return err
	case n.office != nil:
		return n.lead(ctx, records, server)
	case server.Ended():
		n.following = 0
		return n.postgres.StartStandby(ctx, pg.Upstream{})
	case records.Leader.Held():
		return errors.Join(n.elector.Leave(ctx), n.follow(ctx, records, server))
	}
	n.following = 0
	outcome, err := n.elector.Step(ctx, records)
	n.office = outcome.Office
	return errors.Join(err, n.announce(ctx, false))
}

func (n *node) lead(ctx context.Context, records record.Cluster, server pg.Status) (err error) {
	seen := ha.SwitchoverSeen{Office: *n.office, Records: records, Server: server, Upstream: n.upstream}
	switch {
	case n.coordinator.Pledged(*n.office): // The outcome of a handover is unknown.
		if _, err := n.coordinator.Resolve(ctx, seen); err != nil {
			return err
		}
		return n.stepDown(ctx)
	case server.Ended():
		return n.stepDown(ctx)
	case server.IsStandby():
		return pieces.Promote(ctx, n.postgres, n.office)
	case !server.IsPrimary():
		return nil // The server did not respond.
	case n.tracker == nil:
		n.barrier = server.Flushed
		n.tracker, err = ha.NewQuorumTracker(ha.QuorumTrackerConfig{
			Store: n.store, Keys: n.keys, Postgres: n.postgres, Self: n.self, Strict: true, Clock: n.clock,
		})
		return err
	case !server.GateOpen:
		// Clients must not read rows that only this server has.
		senders := pg.SyncView{Setting: server.Sync, Flush: server.Flushed, Senders: server.Senders}
		if passed, _ := quorum.Passed(senders, records.Quorum.Value.Config, n.barrier); passed {
			return n.postgres.OpenGate(ctx)
		}
	case n.tracker.Settled():
		outcome, err := n.coordinator.Step(ctx, seen)
		if err != nil {
			return err
		} else if outcome.HandedOver {
			return n.stepDown(ctx)
		}
	}
	members, err := n.tracker.Observe(ctx)
	if err == nil {
		_, err = n.tracker.Step(ctx, n.office.Lease, members)
	}
	return err
}

// stepDown stops the server before it releases the leader lock, so that there are never two primaries.
func (n *node) stepDown(ctx context.Context) error {
	if err := n.postgres.Stop(ctx, pg.StopImmediate); err != nil {
		return err
	}
	lease := n.office.Lease
	n.close()
	return lease.Release(ctx)
}

// close ends the work of the leader's pieces.
func (n *node) close() {
	if n.tracker != nil {
		n.tracker.Close()
	}
	n.coordinator.Close()
	n.office, n.tracker = nil, nil
}

func (n *node) follow(ctx context.Context, records record.Cluster, server pg.Status) error {
	term, err := records.InOffice()
	if err != nil {
		return err
	}
	if n.following == term.ID {
		return n.announce(ctx, server.Streams())
	}
	primary, err := n.upstream(term.Primary)
	if err != nil {
		return err
	}
	remote, err := n.postgres.Identify(ctx, primary)
	if err != nil || remote.Standby { // The leader may not have been promoted yet.
		return err
	}
	if err := n.postgres.Fence(ctx); err != nil {
		return err
	}
	own, err := n.postgres.Position(ctx)
	if err != nil {
		return err
	}
	if plan := rejoin.Decide(rejoin.View{HasData: true, Own: own, Expected: term.Timeline, Remote: remote.Lineage}); plan.Action != rejoin.Follow {
		return fmt.Errorf("could not follow %s: %s", term.Primary, plan.Why)
	}
	// Save the term first, so that the node never follows an older primary again.
	if err := n.memory.Pledge(term.ID, records.Failover.Value.Nonce); err != nil {
		return err
	}
	if err = n.postgres.Follow(ctx, primary); err == nil {
		n.following = term.ID
	}
	return err
}

// announce holds the member lock while the server streams. The leader's QuorumTracker adds the
// holders of those locks to the quorum.
func (n *node) announce(ctx context.Context, streaming bool) (err error) {
	switch held := n.memberLock != nil && n.memberLock.Check() == nil; {
	case streaming && !held:
		n.memberLock, err = n.locker.TryAcquire(ctx, n.keys.QuorumMember(n.self.Node), []byte(n.self.String()))
	case !streaming && held:
		err = n.memberLock.Release(ctx)
	}
	return err
}
