package ha

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/internal/publish"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/role"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// publisher makes this node's state visible to other nodes and to operators. It writes the records
// that package publish decides on, and holds the informational locks. Only the loop's goroutine
// uses it.
type publisher struct {
	*env

	observer *observer
	view     func(v observation) publish.View

	alive      *lock.Lease
	memberLock *lock.Lease // quorum/members/<host>
	// syncReplica is held while this incarnation is the only member in sync mode.
	syncReplica *lock.Lease
	stray       *lock.Lease // strays/<host>
	published   publish.State
	denied      string // the store's last permission error; see noteDenied
	claimed     bool   // this agent has written members/<host>
}

// holdAsMember holds a lock that speaks for the node. An agent that has never written its member
// record takes none, because the name may belong to another agent.
func (p *publisher) holdAsMember(ctx context.Context, lease **lock.Lease, key, value string) {
	if p.claimed {
		p.hold(ctx, lease, key, value)
	}
}

// stateStreaming is the published state of a streaming standby.
const stateStreaming = publish.Streaming

// updateAliveLock holds alive/<host> from when the server is healthy until it has exited.
func (p *publisher) updateAliveLock(ctx context.Context, server pg.Status) {
	if p.alive != nil && p.alive.Check() != nil {
		leasing.LeaseOf(p.alive).Discard()
		p.alive = nil
	}
	live := server.Health == pg.HealthAlive
	switch {
	case live && p.alive == nil:
		p.holdAsMember(ctx, &p.alive, p.keys.Alive(p.cfg.Name), p.cfg.Name)
	case !live && server.Ended():
		p.releaseAlive(ctx)
	}
}

func (p *publisher) releaseAlive(ctx context.Context) { p.drop(ctx, &p.alive) }

// openSession opens the session that owns members/<host> if there is none.
func (p *publisher) openSession(ctx context.Context) error {
	ctx, cancel := p.request(ctx, "opening the session for members/"+p.cfg.Name)
	defer cancel()
	_, err := p.locker.Session(ctx)
	p.noteDenied(err)
	return err
}

// ownsRecord reports whether members/<host> belongs to this agent's session.
func (p *publisher) ownsRecord(records Records) bool {
	session := leasing.LockerOf(p.locker).InForce()
	return slices.ContainsFunc(records.Members, func(h stored.Host) bool {
		return h.Name == p.cfg.Name && h.Session == session
	})
}

// publishMember writes members/<host> if an update is due.
func (p *publisher) publishMember(ctx context.Context, view publish.View) error {
	plan := p.published.Step(view)
	err := p.write(ctx, plan, p.commit)
	if p.claimed {
		return err
	}
	written := err == nil && plan.Why != ""
	if written || p.ownsRecord(view.Records) {
		p.claimed = true
		p.updateAliveLock(ctx, view.Server)
	}
	return err
}

// publishAsLeader writes the leader's records if an update is due. See publish.State.Lead.
func (p *publisher) publishAsLeader(ctx context.Context, view publish.View, status stored.Status, timeline pg.Timeline, commit commit) error {
	return p.write(ctx, p.published.Lead(view, status, timeline), commit)
}

// updatePatroniRecords updates the records that only Patroni's tools read. No node depends on them,
// so a failed write is simply retried in the next reconcile step.
func (p *publisher) updatePatroniRecords(ctx context.Context, now Records, commit commit) {
	if len(now.Errs) > 0 {
		return
	}
	for _, plan := range []publish.Plan{publish.Pause(now), publish.Switchover(now)} {
		if plan.Why == "" {
			continue
		}
		if plan.Ignored != "" {
			p.cfg.Logger.WarnContext(ctx, "ignoring a switchover request that was written directly to the store; use pghad switchover, "+
				"or patronictl with access to the REST API", "record", plan.Ignored)
		}
		if err := commit(ctx, plan.Effect, plan.Txn); err != nil {
			p.cfg.Logger.DebugContext(ctx, "could not update the records for Patroni's tools", "error", err)
		}
	}
}

// commit executes the transaction of a plan. The effect, if not empty, names a crash point.
type commit func(ctx context.Context, effect string, txn dcs.Txn) error

// commit executes a transaction that does not require the leader lock.
func (p *publisher) commit(ctx context.Context, effect string, txn dcs.Txn) error {
	ctx, cancel := p.request(ctx, "publishing")
	defer cancel()
	write := func() error {
		sent := p.cfg.Clock.Now()
		rev, err := p.cfg.Store.Commit(ctx, txn)
		if err == nil {
			p.observer.noteWrite(rev, sent)
		}
		return err
	}
	if effect == "" {
		return write()
	}
	return p.cfg.Effects.run(effect, write)
}

// write commits a plan if it is due, and records that it was written.
func (p *publisher) write(ctx context.Context, plan publish.Plan, commit commit) error {
	if plan.Why == "" {
		return nil
	}
	if err := commit(ctx, plan.Effect, plan.Txn); err != nil {
		p.noteDenied(err)
		return err
	}
	p.denied = ""
	p.published.Written(plan)
	for _, node := range plan.LostSlots {
		p.cfg.Logger.WarnContext(ctx, "replication slot of an unavailable node exceeded its limit and lost WAL; the node will have to be re-cloned", "node", node)
	}
	return nil
}

// noteDenied records that the store denies this node's writes. Reads may still succeed, so the
// problem would not be visible otherwise.
func (p *publisher) noteDenied(err error) {
	if errors.Is(err, dcs.ErrDenied) {
		p.denied = err.Error()
	}
}

// takeMemberLock acquires quorum/members/<host>, which signals that this incarnation is streaming
// and can be added to the quorum.
func (p *publisher) takeMemberLock(ctx context.Context) {
	p.holdAsMember(ctx, &p.memberLock, p.keys.QuorumMember(p.cfg.Name), p.self().String())
}

// releaseMemberLock releases quorum/members/<host> and sync_replica because the node is not
// streaming. A recorded member remains a member and keeps its vote.
func (p *publisher) releaseMemberLock(ctx context.Context) {
	p.drop(ctx, &p.syncReplica)
	p.drop(ctx, &p.memberLock)
}

// updateSyncLock holds sync_replica while this incarnation is the synchronous standby in sync mode.
// The lock is only informational.
func (p *publisher) updateSyncLock(ctx context.Context, recorded quorum.Config, current stored.Lock) {
	switch {
	case recorded.Mode != quorum.ModeSync || len(recorded.Members) != 1 || recorded.Members[0] != p.self():
		p.drop(ctx, &p.syncReplica)
	case !current.Held() || p.syncReplica != nil:
		p.holdAsMember(ctx, &p.syncReplica, p.keys.SyncReplica(), p.cfg.Name)
	}
}

// publishView collects the state of all parts of the node as the input for package publish.
func (n *Node) publishView(v observation) publish.View {
	codes, warnings := n.warnings()
	local := n.memory.State()
	following := n.server.following
	maintenance := n.leader.inMaintenance(v.server)
	own := stored.Member{
		APIURL:          n.apiURL(),
		Format:          stored.Format,
		Version:         n.cfg.Version,
		Place:           n.cfg.Place,
		TTL:             record.Duration(n.cfg.Timing.TTL),
		Silence:         record.Duration(max(n.cfg.Timing.Silence, 0)),
		ShortHistory:    true,
		StandbyClusters: true,
		Witnesses:       true,
		Level:           clusterstate.Level,
		Witness:         n.isWitness(),
		Zone:            n.settings.Zone,

		Pledge:          local.Pledge,
		Incarnation:     local.Incarnation,
		Origin:          local.Origin,
		SeenQuorum:      local.SeenQuorum,
		SeenQuorumNonce: local.SeenQuorumNonce,
		Remembers:       n.observer.recordsToPublish(v.staleReason, v.records.Initialize.Value),

		Priority:       n.settings.Priority,
		NoFailover:     n.settings.barredFromLeading(),
		NoSync:         n.settings.NoSync,
		Tags:           n.settings.Tags,
		Config:         n.configState(),
		Maintenance:    maintenance,
		Pause:          &maintenance,
		ManualFailover: n.settings.ManualFailover,

		Why:           n.status.Why,
		Warnings:      warnings,
		WarningCodes:  codes,
		Rejoin:        n.follower.replica.Question,
		CopyFailed:    n.follower.replica.Copies.Reclone.Failed,
		Upstream:      following.Upstream.Host,
		Follows:       following.Node,
		Progress:      cmp.Or(n.copying, n.recovery),
		Preserved:     n.follower.preservedReason(),
		Fitness:       n.fitnessRecord(),
		CannotFollow:  n.access.CannotFollow(),
		ReplayStopped: n.status.ReplayStopped,
	}
	if n.cfg.Warmth != nil && !n.leader.active() {
		own.Warm = n.cfg.Warmth()
	}
	own.Outage = n.leader.outages.Own()
	suspicion := n.promises.suspicion()
	own.Missing = suspicion.Missing
	own.Unreachable = suspicion.Unreachable
	own.Reaches = suspicion.Reaches
	own.SetAddress(n.cfg.Host, n.cfg.Port)
	if !local.Restart.At.IsZero() {
		own.ScheduledRestart = &local.Restart
	}
	if local.Floor != (pg.Position{}) {
		own.Floor = &local.Floor
	}
	view := publish.View{
		Now:     n.cfg.Clock.Now(),
		Wall:    n.cfg.Wall(),
		Timing:  n.cfg.Timing,
		Name:    n.cfg.Name,
		Session: leasing.LockerOf(n.locker).InForce(),
		Records: v.records,
		Server:  v.server,
		Data:    v.data,
		Own:     own,
		Leads:   n.leader.active(),
		Slots:   n.settings.Slots,
		Delayed: n.server.delayed,
		Serves:  n.leader.servesUnobserved(v.server),
	}
	if n.plan.Action == role.Wait && !n.follower.replica.Verified(v.server) {
		view.Server.Receiver = nil // without usable records, a new connection cannot be verified
	}
	if local.Creating {
		view.Data = role.DataIncomplete
	}
	return view
}

// publishMember updates this node's member record. If busy is true, the node is copying data and
// the record is written immediately.
func (n *Node) publishMember(ctx context.Context, v observation, busy bool) error {
	if err := n.publisher.openSession(ctx); err != nil {
		return err
	}
	view := n.publishView(v)
	view.Busy = busy
	return n.publisher.publishMember(ctx, view)
}
