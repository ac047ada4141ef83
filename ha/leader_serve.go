package ha

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// serve is the rest of the reconcile step of a healthy primary. It takes each of the remaining
// decisions in turn: the switchover, the slots, the quorum, the published records and fast failover.
// If client access is closed, the closed argument is the reason.
func (l *leader) serve(ctx context.Context, v observation, closed string) (out outcome, err error) {
	term := l.activeTerm
	l.access.Keep(ctx, v.server)
	if v.server.GateOpen {
		l.publisher.releaseMemberLock(ctx) // left over from when it was a standby
		unsaved := l.saveTerm()
		undeleted := l.server.deleteLeftoverData(ctx)
		// The old data only takes up space. A failure to delete it is reported after the other
		// decisions, because commits and the standbys depend on those.
		defer func() { err = errors.Join(err, undeleted) }()
		if unsaved != nil {
			return soon(), unsaved
		}
	}
	done, out, err := l.runPieces(ctx, v)
	if done || err != nil {
		return out, err
	}
	if v.server.GateOpen { // until then, an election may still replace the WAL of an earlier term
		l.slots.consumers.tracker.Store(term.tracker)
	}
	status, unanswered := l.status(v.records, v.server, cmp.Or(out.why, closed))
	if unanswered || !v.server.GateOpen || v.server.NoSpace {
		out.pause = min(out.pause, shortPause)
	}
	view := l.publisher.view(v)
	if err := l.publisher.publishAsLeader(ctx, view, status, term.Timeline, l.commitAsLeader); err != nil {
		return out, err
	}
	l.publisher.updatePatroniRecords(ctx, v.records, l.commitAsLeader)
	out.idle = out.pause >= l.cfg.Timing.Observe && term.trackerIdle && v.server.DiskFull == ""
	switch {
	case v.storeIsStale():
	case term.writeLease.Waived() && !v.records.Quorum.Value.Deposable:
		// The write of the waiver has failed, or a repair has replaced the record. Fast failover stays
		// off until the waiver has been revoked and written again.
		term.writeLease.RequestReclaim()
	case term.writeLease.Waived() && len(v.recorded().Members)+spareReplicas(v.records) <= v.recorded().K:
		// No successor could commit, so the waiver would only make this node depend on its last members.
		return out, l.revokeWaiverForNow(ctx)
	case v.server.GateOpen && term.quorumIsStable && l.mayWaive(v.records):
		waived, err := l.waive(ctx, v.records.Quorum)
		if !waived { // The first promises are due at any moment.
			out.pause = min(out.pause, shortPause)
		}
		return out, err
	}
	return out, nil
}

// stepPieces is the runPieces of a Node. It advances a switchover, and then the quorum.
func (l *leader) stepPieces(ctx context.Context, v observation) (done bool, out outcome, err error) {
	done, out, err = l.switchOver(ctx, l.switchoverSeen(v.records, v.server))
	if done || err != nil {
		return done, out, err
	}
	if l.activeTerm.tracker == nil {
		if l.activeTerm.tracker, err = l.newTracker(); err != nil {
			return true, soon(), err
		}
	}
	l.prepareTracker(ctx, v)
	busy, err := l.track(ctx, l.quorumSeen(v.records))
	if busy || err != nil {
		out.pause = shortPause
	}
	return false, out, err
}

// prepareTracker precedes a step of the term's quorum tracker. It creates the slots that new members
// need.
func (l *leader) prepareTracker(ctx context.Context, v observation) {
	term := l.activeTerm
	l.slots.update(ctx, v.records, v.server, "")
	// The record of a node remains for a TTL after its host has failed.
	down := l.downMembers(v.recorded(), v.server)
	term.others = slices.DeleteFunc(slices.Clone(v.records.Members), func(h stored.Host) bool {
		return slices.ContainsFunc(down, func(m quorum.Member) bool { return m.Node == h.Name })
	})
	// What the tracker has verified about the walsenders does not survive a restart of the server.
	if term.tracked != v.server.Generation {
		term.tracked = v.server.Generation
		term.tracker.Forget()
	}
}

// status builds the leader's part of the `status` record; the publisher adds the rest. The second
// result is true if a member's request to discard its data cannot be answered yet.
func (l *leader) status(records Records, server pg.Status, closed string) (status stored.Status, open bool) {
	term := l.activeTerm
	gate := "open"
	if !server.GateOpen {
		gate = "closed: " + closed
	}
	status = stored.Status{
		Term:          term.Term,
		Gate:          gate,
		Tracker:       term.tracking,
		Stalled:       l.stalled() || term.writeLease.LosesPackets(), // The replicas then test their links.
		CannotCommit:  cmp.Or(term.cannotCommit, server.WritesRefused),
		WritesRefused: server.WritesRefused,
	}
	status.LacksStandbys = records.Quorum.Value.K == 0 && quorum.LacksStandbys(pg.SyncView{Setting: server.Sync, Senders: server.Senders})
	status.Outages = l.termOutages(records).With(l.outages.Lasting())
	status.Committed = l.observer.committed(records)
	status.ProtectsCommits = term.state.Served.ProtectsCommits
	if len(server.Logical.Slots)+len(server.Logical.Subscriptions) > 0 {
		status.Logical = server.Logical
	}
	status.CreatedSlots = slots.Created(l.settings.Slots, records.Status.Value, server)
	status.Spared, status.Beside, open = term.spares.Answer(sparesSeen{
		Office: term.Office, Records: records, Server: server, Admitted: term.state.Admitted || server.GateOpen,
	})
	return status, open
}

func (l *leader) stalled() bool { return l.activeTerm.state.IsStalled(l.cfg.Clock.Now(), l.cfg.Timing) }

// newSpares returns the state for answering, in a new term, whether members may discard their data.
func (l *leader) newSpares() spares {
	t := l.cfg.Timing
	return spares{Clock: l.cfg.Clock, Patience: t.RemovalDelay + t.ElectionTimeout}
}

// quorumSeen builds the input of the quorum tracker.
func (l *leader) quorumSeen(records Records) QuorumSeen {
	seen := QuorumSeen{
		Record:   records.Quorum.Value,
		Revision: records.Quorum.Revision,
		Removed:  records.Removed(),
		Zones:    clusterstate.Zones(records),
		silent:   l.activeTerm.writeLease.Silent(),
	}
	for _, m := range records.QuorumMembers {
		if m == l.self() {
			continue // this node was a replica until recently
		}
		replica := Replica{Member: m}
		if published, ok := records.Member(m.Node); ok && published.Incarnation == m.Incarnation {
			replica.Priority = published.Priority
			replica.NoSync = published.NoSync
		}
		seen.Replicas = append(seen.Replicas, replica)
	}
	return seen
}

// track runs the quorum tracker. It reports whether a change is in progress, in which case the node
// should observe again soon.
func (l *leader) track(ctx context.Context, seen QuorumSeen) (busy bool, err error) {
	term := l.activeTerm
	ctx, cancel := term.writeLease.QuorumChangeContext(ctx)
	defer cancel()
	report, err := term.tracker.Step(ctx, term.writeLease.LeaderLock(), seen)
	return l.afterTrackerStep(ctx, trackerStep{seen, report, err})
}

// afterTrackerStep applies the result of a tracker's step to the term, and returns the results of
// track.
func (l *leader) afterTrackerStep(ctx context.Context, step trackerStep) (busy bool, err error) {
	term := l.activeTerm
	report := step.report
	err = step.err
	if errors.Is(err, writelease.ErrWaived) {
		term.quorumIsStable = false
		return true, l.revokeWaiverForNow(ctx)
	}
	if term.tracker.Settled() {
		term.writeLease.Settle(report.Recorded.Config)
	}
	if report.Recorded.Version != step.seen.Record.Version && l.cfg.Events.Quorum != nil {
		l.cfg.Events.Quorum(QuorumInfo{Version: report.Recorded.Version, Recorded: report.Recorded.Config, Why: report.Step.Why})
	}
	if err != nil {
		return false, fmt.Errorf("quorum: %w", err)
	}
	term.tracking = report.Step.Why
	term.quorumIsStable = term.tracker.Settled() && report.Step.Kind == quorum.None && len(report.Done) == 0
	term.trackerIdle = term.tracker.Settled() && report.Step.Kind == quorum.None && len(report.Step.Waits) == 0
	if len(report.Step.Waits) > 0 {
		term.tracking += " [" + strings.Join(report.Step.Waits, "; ") + "]"
	}
	return report.Step.Kind != quorum.None || term.widening.waits, nil
}

func (l *leader) newTracker() (*QuorumTracker, error) {
	tracker, err := NewQuorumTracker(QuorumTrackerConfig{
		Store:        l.cfg.Store,
		Keys:         l.keys,
		Postgres:     l.cfg.Postgres,
		Self:         l.self(),
		Mode:         l.settings.Mode,
		Relaxed:      l.settings.Relaxed,
		RemovalDelay: l.cfg.Timing.RemovalDelay,
		Request:      l.cfg.Timing.Request,
		Clock:        l.cfg.Clock,
		Rand:         l.cfg.Rand,
		Logger:       l.cfg.Logger,
		OnStep:       l.noteQuorumStep,
	})
	if err != nil {
		return nil, fmt.Errorf("quorum tracker: %w", err)
	}
	tracker.holdWidening = l.holdWidening
	return tracker, nil
}

// noteQuorumStep is the tracker's OnStep. It extends the conditions of the write lease to a new quorum
// record before the write can be applied.
func (l *leader) noteQuorumStep(info QuorumStepInfo) {
	if !info.Done && info.Step.Kind == quorum.WriteRecord && l.activeTerm != nil {
		l.activeTerm.writeLease.Propose(info.Step.Record)
	}
	l.cfg.Effects.mark("quorum/"+string(info.Step.Kind), info.Done)
}

// holdWidening is the tracker's holdWidening.
func (l *leader) holdWidening(rec stored.Quorum, inForce pg.SyncSetting) string {
	term := l.activeTerm
	if term == nil {
		return "this node is not the leader"
	}
	missing := nodesWithoutRecord(rec, inForce, l.memory.State(), term.others)
	return term.widening.hold(rec, missing, l.cfg.Clock.Now(), l.cfg.Timing.TTL)
}

// widening delays a weaker synchronous setting until enough nodes have saved the weaker quorum
// record on disk. Otherwise, if the store were restored to the previous record, the nodes would not
// notice, and an election could miss commits that were acknowledged under the weaker setting.
type widening struct {
	version uint64    // the record version being waited for
	since   time.Time // when the wait began
	waits   bool
}

// hold describes the nodes that must still save the quorum record rec on disk before its
// synchronous setting may be applied, or returns "" if the setting may be applied. The limit
// argument bounds the wait, so that a node that cannot write to its disk does not block commits.
func (w *widening) hold(rec stored.Quorum, missing []string, now time.Time, limit time.Duration) string {
	if w.version != rec.Version {
		w.version = rec.Version
		w.since = now
	}
	w.waits = len(missing) > 0 && now.Sub(w.since) < limit
	if !w.waits {
		return ""
	}
	return fmt.Sprintf("waiting for %s to save quorum version %d", strings.Join(missing, ", "), rec.Version)
}

// nodesWithoutRecord returns the nodes that must still save rec before its setting may be applied.
// Among the primary and the standbys in the current setting, k+1 nodes must have saved it, which is
// the number of nodes that have each commit. Nodes that are down or do not publish their saved
// version are not waited for, because their absence may be the reason for the weaker record.
func nodesWithoutRecord(rec stored.Quorum, inForce pg.SyncSetting, primary LocalState, others []stored.Host) []string {
	knows := func(version uint64, nonce string) bool {
		return version > rec.Version || version == rec.Version && nonce == rec.Nonce
	}
	var missing []string
	aware := 0
	if knows(primary.SeenQuorum, primary.SeenQuorumNonce) {
		aware++
	} else {
		missing = append(missing, rec.Primary.Node)
	}
	for _, name := range inForce.Names {
		m, err := quorum.ParseMember(name)
		if err != nil {
			continue // a dummy name
		}
		for _, h := range others {
			switch {
			case h.Name != m.Node || h.Value.Incarnation != m.Incarnation || h.Value.SeenQuorum == 0:
			case knows(h.Value.SeenQuorum, h.Value.SeenQuorumNonce):
				aware++
			default:
				missing = append(missing, h.Name)
			}
		}
	}
	if aware > inForce.K {
		return nil
	}
	return missing
}

// mayWaive reports whether the cluster is healthy enough to enable fast failover.
func (l *leader) mayWaive(records Records) bool {
	if !l.cfg.Postgres.Supports(pg.FeatureSuspend) {
		return false // the server must be suspended if the promises expire
	}
	if !l.activeTerm.heartbeat.MayWaive() {
		return false
	}
	aboutToHandOver := l.switchoverPending(records) && records.SwitchoverState.Value != record.SwitchoverCommitted
	if l.memory.State().Maintenance || aboutToHandOver {
		return false
	}
	obstacle := lead.MayWaive(records.Quorum.Value.Config, l.members(records), spareReplicas(records))
	return obstacle == ""
}

// waive enables fast failover. It waives the lease of the leader lock, which lets the members elect
// another node as soon as they suspect this one. It returns false if too few have given promises.
func (l *leader) waive(ctx context.Context, recorded record.Rec[stored.Quorum]) (bool, error) {
	term := l.activeTerm
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return false, err
	}
	back, err := defaults.Nonce(l.cfg.Rand)
	if err != nil || !term.writeLease.Waive(back) {
		return false, err
	}
	next := recorded.Value.Next(nonce, recorded.Value.Config)
	next.Deposable = true
	// The lease stays waived after an error, because the write may still be applied. Otherwise the
	// members could depose a primary that keeps serving clients.
	return true, l.commitAsLeader(ctx, "quorum/waive", dcs.Txn{
		If:   []dcs.Guard{recorded.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Value: stored.Encode(next)}},
	})
}

// revokeWaiverForNow disables fast failover because the members have changed. Unlike a revocation for
// late heartbeats, this does not delay the next waiver.
func (l *leader) revokeWaiverForNow(ctx context.Context) error {
	term := l.activeTerm
	if err := term.heartbeat.Reclaim(ctx); err != nil {
		return err
	}
	term.writeLease.SkipPause()
	return nil
}

// members returns the current state of the recorded members.
func (l *leader) members(records Records) []lead.Member {
	term := l.activeTerm
	silent := term.writeLease.Silent()
	var members []lead.Member
	for _, m := range records.Quorum.Value.Members {
		published, there := records.Member(m.Node)
		there = there && published.Incarnation == m.Incarnation
		runs := slices.Contains(records.Alive, m.Node)
		if m == term.Former && published.Pledge < term.Term {
			// After a switchover, it is about to start as a standby. Otherwise its locks may have outlived it.
			runs = records.Failover.Value.Handover != nil
		}
		runs = runs || m == term.Former && isReturning(published)
		members = append(members, lead.Member{
			Suspects:     there && published.Missing == term.Term,
			FastFailover: there && published.Silence > 0,
			NoFailover:   published.NoFailover,
			Available:    there && runs && !slices.Contains(silent, m),
		})
	}
	return members
}

// isReturning reports whether a node's agent runs, and has data with which it can become a standby. Such a
// node counts as available even while it is rewound, so that fast failover is ready by the time it streams.
// If it never does, no harm is done, because a member suspects the primary only while it reaches k replicas.
func isReturning(node stored.Member) bool { return node.Role == "replica" }

// spareReplicas counts the replicas that are not recorded members, but could become ones.
func spareReplicas(records Records) (count int) {
	for _, h := range records.Members {
		node := h.Value
		recorded := records.Quorum.Value.InD(quorum.Member{Node: h.Name, Incarnation: node.Incarnation})
		mayJoin := !node.NoSync && !node.Witness && node.Tags.ReplicateFrom == ""
		if !recorded && mayJoin && (isReturning(node) || slices.Contains(records.Alive, h.Name)) {
			count++
		}
	}
	return count
}
