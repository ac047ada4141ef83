package agent

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/localstate"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/pg"
)

// following identifies the primary that the server was last configured to follow.
type following struct {
	term           uint64
	up             pg.Upstream
	stalledSince   time.Time // start of the period without stable replication; zero while it is stable
	streamingSince time.Time // start of uninterrupted streaming; zero if the last check saw none
}

// maxStreamRestarts limits the restarts of a standby that cannot stream from a reachable primary.
// After that, the agent assumes that the primary has removed the required WAL.
const maxStreamRestarts = 3

// follow makes the server stream from the leader.
func (a *Agent) follow(ctx context.Context, v observation) (time.Duration, error) {
	term, err := v.records.InOffice()
	if err != nil {
		a.releaseMemberLock(ctx)
		return short, err
	}
	up, err := a.upstream(v, term.Primary)
	if err != nil {
		return short, err
	}
	if a.following.term == term.ID && a.following.up == up {
		return a.keepFollowing(ctx, v, up)
	}
	a.releaseMemberLock(ctx)
	plan, err := a.plan(ctx, v, term, up)
	if err != nil {
		return short, err
	}
	switch plan.Action {
	case rejoin.Follow:
		// Store the primary's term on disk first, so that this node can never follow an older
		// primary again.
		if err := a.memory.Pledge(term.ID, v.records.Failover.Value.Nonce); err != nil {
			return short, err
		}
		if err := a.remember(v); err != nil {
			return short, err
		}
		if v.is(pg.RoleStandby) {
			err = a.cfg.Postgres.Follow(ctx, up)
		} else {
			err = a.startStandby(ctx, v, up)
		}
		if err == nil {
			a.following, a.question = following{term: term.ID, up: up}, ""
		}
		return 0, err
	case rejoin.Clone, rejoin.Rewind:
		return 0, a.rebuild(ctx, v, term, up)
	case rejoin.Ask: // publish the request; a later step reads the answer
		if !leadership.Asks(a.question, term.ID) {
			if a.question, err = leadership.NewQuestion(term.ID, a.cfg.Rand); err != nil {
				return short, err
			}
		}
		a.why = plan.Why
	case rejoin.Wait, rejoin.Beside: // this agent cannot copy alongside old data (View.Beside)
		a.why = plan.Why
	}
	return short, nil
}

// remember stores the system identifier of the cluster that the data belongs to.
func (a *Agent) remember(v observation) error {
	return a.memory.Update(func(s *localstate.LocalState) { s.SystemID, s.Creating = v.records.Initialize.Value, false })
}

// plan isolates the local server, compares its WAL with the primary's history, and decides how to
// rejoin.
func (a *Agent) plan(ctx context.Context, v observation, term record.Term, up pg.Upstream) (rejoin.Plan, error) {
	local := a.memory.State()
	view := rejoin.View{
		HasData: v.data == role.DataPresent && !local.Creating, Expected: term.Timeline, NoRewind: "this agent always re-clones",
		Recorded: v.records.Quorum.Value.InD(a.self()), ElectionOpen: v.records.Failover.Value.Open(), Asks: true, Spared: a.mayDiscard(v.records, term),
	}
	if a.streamRestarts >= maxStreamRestarts {
		view.NoStream = fmt.Sprintf("could not stream from %s after %d attempts; the required WAL may have been removed", up.Address(), a.streamRestarts)
	}
	if local.BelowFloor() {
		view.HasData = false // an inconsistent clone does not count and cannot start without its source
	}
	if view.HasData {
		if v.stopped() {
			if err := a.startStandby(ctx, v, pg.Upstream{}); err != nil {
				return rejoin.Plan{}, err
			}
		}
		bounded, cancel := a.within(ctx, a.cfg.Timing.ElectionTimeout)
		defer cancel()
		if err := a.cfg.Postgres.Fence(bounded); err != nil {
			return rejoin.Plan{}, err
		}
		var err error
		if view.Own, err = a.cfg.Postgres.Position(bounded); err != nil {
			return rejoin.Plan{}, err
		}
	}
	requestCtx, cancel := a.within(ctx, a.cfg.Timing.Request)
	defer cancel()
	remote, err := a.cfg.Postgres.Identify(requestCtx, up)
	switch {
	case err != nil:
		return rejoin.Plan{}, err
	case remote.SystemID != v.records.Initialize.Value:
		return rejoin.Plan{}, fmt.Errorf("the server at %s belongs to another cluster (system identifier %s)", up.Address(), remote.SystemID)
	case remote.Standby:
		return rejoin.Plan{Action: rejoin.Wait, Why: term.Primary + " has not been promoted yet"}, nil
	}
	view.Remote, view.Checkpointed = remote.Lineage, remote.CheckpointTimeline
	return rejoin.Decide(view), nil
}

// mayDiscard reports whether the primary of the term has confirmed that this node's data is not
// needed.
func (a *Agent) mayDiscard(records record.Cluster, term record.Term) bool {
	status := records.Status.Value
	return leadership.Asks(a.question, term.ID) && status.Term == term.ID && status.Spared[a.cfg.Name] == a.question
}

// keepFollowing runs one step for a replica that is already configured to follow the primary.
func (a *Agent) keepFollowing(ctx context.Context, v observation, up pg.Upstream) (time.Duration, error) {
	now := a.cfg.Clock.Now()
	switch {
	case v.stopped():
		return 0, a.startStandby(ctx, v, up)
	case !v.is(pg.RoleStandby) || !v.server.Streams():
		a.releaseMemberLock(ctx)
		a.following.streamingSince = time.Time{}
		if a.following.stalledSince.IsZero() {
			a.following.stalledSince = now
		}
		if now.Sub(a.following.stalledSince) >= a.cfg.Timing.ElectionTimeout {
			a.following = following{} // compare the histories again
			a.streamRestarts++
			return 0, a.stop(ctx, pg.StopImmediate)
		}
		a.why = "waiting for replication from " + up.Address()
		return short, nil
	case a.following.streamingSince.IsZero():
		a.following.streamingSince = now
	case now.Sub(a.following.streamingSince) >= a.cfg.Timing.Observe:
		a.following.stalledSince, a.streamRestarts = time.Time{}, 0 // wait for a stable stream: without the WAL, streaming starts but ends at once
	}
	local, held := a.memory.State(), v.server.Held()
	if local.Floor != (pg.Position{}) {
		if held.Timeline != local.Floor.Timeline || held.Compare(local.Floor) < 0 {
			return short, nil
		}
		if err := a.memory.Update(func(s *localstate.LocalState) { s.Floor, s.FloorTerm = pg.Position{}, 0 }); err != nil {
			return short, err
		}
	}
	a.takeMemberLock(ctx)
	if err := a.cfg.Postgres.EnsureSlots(ctx, a.slots(v)); err != nil {
		return short, err
	}
	return a.cfg.Timing.Observe, nil
}

// rebuild re-clones the node from the primary. The new copy has a new incarnation and can become a
// quorum member only after it has reached its minimum recovery point.
func (a *Agent) rebuild(ctx context.Context, v observation, term record.Term, up pg.Upstream) error {
	requestCtx, cancel := a.within(ctx, a.cfg.Timing.Request)
	now, err := ha.ReadRecords(requestCtx, a.cfg.Store, a.keys) // reread the records before destroying data
	cancel()
	if err != nil {
		return err
	}
	again, err := now.InOffice()
	needed := v.data == role.DataPresent && now.Quorum.Value.InD(a.self()) && !a.mayDiscard(now, term)
	if err != nil || again.ID != term.ID || needed {
		return errors.Join(err, errors.New("re-clone canceled because the records have changed"))
	}
	if err := a.stop(ctx, pg.StopImmediate); err != nil {
		return err
	}
	if err := a.newIncarnation(v, true); err != nil {
		return err
	}
	a.cfg.Logger.InfoContext(ctx, "copying", "from", term.Primary, "term", term.ID)
	up.Name = a.self().String()
	floor, err := a.cfg.Postgres.Clone(ctx, up)
	if err != nil {
		return err
	}
	err = a.memory.Update(func(s *localstate.LocalState) { s.Copying, s.Floor, s.FloorTerm = false, floor, term.ID })
	if err != nil {
		return err
	}
	a.following, a.streamRestarts, a.question = following{term: term.ID, up: up}, 0, ""
	return a.startStandby(ctx, v, up)
}

// upstream returns the published address of another node's server.
func (a *Agent) upstream(v observation, host string) (pg.Upstream, error) {
	member, ok := v.records.Member(host)
	if !ok {
		return pg.Upstream{}, fmt.Errorf("%s has not published its address", host)
	}
	address, port, err := member.Address()
	return pg.Upstream{Host: address, Port: port, Name: a.self().String(), Slot: record.SlotName(a.cfg.Name)}, err
}

// slots returns one replication slot for every other node, to retain the WAL that it needs.
func (a *Agent) slots(v observation) []pg.Slot {
	var slots []pg.Slot
	for _, h := range v.records.Members {
		if h.Name != a.cfg.Name {
			slots = append(slots, pg.Slot{Name: record.SlotName(h.Name), Advance: pg.LSN(h.Value.XlogLSN)})
		}
	}
	return slots
}

// takeMemberLock announces that this incarnation is streaming and may be added to the quorum.
func (a *Agent) takeMemberLock(ctx context.Context) {
	if a.memberLock != nil && a.memberLock.Check() == nil {
		return
	}
	a.releaseMemberLock(ctx)
	requestCtx, cancel := a.within(ctx, a.cfg.Timing.Request)
	defer cancel()
	lease, err := a.locker.TryAcquire(requestCtx, a.keys.QuorumMember(a.cfg.Name), []byte(a.self().String()))
	if err == nil {
		a.memberLock = lease
	}
}

func (a *Agent) releaseMemberLock(ctx context.Context) {
	if a.memberLock == nil {
		return
	}
	requestCtx, cancel := a.within(context.WithoutCancel(ctx), a.cfg.Timing.Request)
	defer cancel()
	if err := a.memberLock.Release(requestCtx); err != nil {
		a.cfg.Logger.DebugContext(ctx, "could not release the member lock; it will expire", "error", err)
	}
	a.memberLock = nil
}

// publish writes the server's address and WAL position to members/<name> when they have changed.
// The record is deleted when the session ends.
func (a *Agent) publish(ctx context.Context, v observation) {
	if v.storeErr != nil || len(v.records.Errs) > 0 {
		return
	}
	local, held := a.memory.State(), v.server.Held()
	member := record.Member{
		ShortHistory: true,
		Format:       record.Format, Role: a.role(v), State: string(v.server.Process), XlogLSN: uint64(held.LSN), Timeline: held.Timeline,
		Pledge: local.Pledge, Incarnation: local.Incarnation, Upstream: a.following.up.Host, Rejoin: a.question,
	}
	member.SetAddress(a.cfg.Host, a.cfg.Port)
	if local.Floor != (pg.Position{}) {
		member.Floor = &local.Floor
	}
	var guard dcs.Guard
	key := a.keys.Member(a.cfg.Name)
	before := record.Rec[record.Member]{}
	for _, h := range v.records.Members {
		if h.Name == a.cfg.Name {
			before = h.Rec
		}
	}
	guard = before.Guard(key)
	// Changes that other nodes may be waiting for are written immediately. Positions are written at
	// most once per interval.
	same := func(x, y record.Member) bool { return string(record.Encode(x)) == string(record.Encode(y)) }
	early := a.cfg.Clock.Since(a.publishAt) < a.cfg.Timing.Observe
	if before.Exists() && same(member.Standing(), a.published.Standing()) && (early || same(member, a.published)) {
		return
	}
	requestCtx, cancel := a.within(ctx, a.cfg.Timing.Request)
	defer cancel()
	session, err := a.locker.Session(requestCtx)
	if err == nil {
		err = a.commit(requestCtx, dcs.Txn{If: []dcs.Guard{guard}, Then: []dcs.Op{{Key: key, Value: record.Encode(member), Session: session}}})
	}
	if err != nil {
		a.cfg.Logger.DebugContext(ctx, "could not publish the node's record", "error", err)
		return
	}
	a.published, a.publishAt = member, a.cfg.Clock.Now()
}

func (a *Agent) role(v observation) string {
	switch {
	case v.data != role.DataPresent:
		return "uninitialized"
	case a.office != nil && v.is(pg.RolePrimary):
		return "primary"
	default:
		return "replica"
	}
}
