package ha

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// duplicateDetector tracks other agents that run with this node's name, for example because a
// configuration file was copied to another host without changing `node`.
//
// The name belongs to the agent that publishes members/<host>. Any other agent steps aside: it
// stops its server, holds the lock namesakes/<host>, and otherwise leaves the cluster alone. A
// leader never steps aside; the other agent does.
//
// The duplicate takes over the name, as a new incarnation, after the name has been unused for one
// TTL. The delay lets an agent that briefly lost its session keep the name. In maintenance mode,
// only a recorded incarnation may take over the name, because its server may be running without an
// agent, and only its own agent can report that the server has stopped. That restriction is lifted
// when maintenance mode is ending and k > 0: such a server could not commit by itself, and the
// owner of the name may have to confirm the end of maintenance mode (see mayConfirmForPrimary).
//
// A restarted agent recognizes its own record by LocalState.Origin or, if it has no saved state, by
// NodeConfig.Place. A clone of the host's disk has both, so they are not enough; see isOwn.
type duplicateDetector struct {
	*env

	who      string      // the other agent that owns the name, or ""
	free     time.Time   // since when the name has been unused; zero if it is in use
	barred   bool        // this node may not take the name even if it is unused
	lostRace bool        // another agent claimed the name first but has not been observed yet
	corrupt  bool        // the member record could not be decoded at the last observation
	notice   *lock.Lease // namesakes/<host>, held while this node steps aside
	idle     string      // the last duplicate agent logged as stepping aside for this node

	// These fields describe another agent that has the same saved state.
	predecessor dcs.SessionID // the session that had the record when this agent started
	published   time.Time     // when this agent first had the record, or zero
	copy        dcs.SessionID // a session that is known to belong to a running agent
	copySince   time.Time     // when a record with the same state was first refused, or zero
}

// detect checks the records for other agents that use this node's name.
func (d *duplicateDetector) detect(ctx context.Context, v observation, leads bool) {
	records := v.records
	d.free = cmp.Or(d.free, d.cfg.Clock.Now())
	if v.storeErr != nil || v.mayNotBeStray() {
		d.free = time.Time{} // the previous owner may reconnect first
		return
	}
	if v.stray { // a stray node does not use its name
		d.who = ""
		return
	}
	d.detectCopy(ctx, records, v.server)
	h, taken := d.duplicateRecord(records)
	_, there := records.Member(d.cfg.Name)
	corrupt := d.recordIsCorrupt(records)
	if corrupt && !d.corrupt && d.who != "" {
		d.free = d.cfg.Clock.Now() // the owner may have returned since the last observation
	}
	d.corrupt = corrupt
	switch {
	case taken:
		d.who = cmp.Or(h.Value.Place, "another host") + " (" + h.Value.ConnURL + ")"
		d.free = time.Time{}
		if d.hasSameState(h) {
			d.copySince = cmp.Or(d.copySince, d.cfg.Clock.Now())
		}
	case !there && d.refusedOwnRecord():
		d.who = ""
	case !there && d.lostRace: // the other agent has already left again
		d.who = "another host"
		d.free = d.cfg.Clock.Now()
	case d.memory.State().Origin == "" && corrupt:
		// A corrupt record hides its owner. A new agent gives the owner one TTL to rewrite it.
		d.who = cmp.Or(d.who, "another host")
	}
	d.lostRace = false
	free := d.free
	abandoned := !free.IsZero() && d.cfg.Clock.Since(free) >= d.cfg.Timing.TTL
	ends := records.Maintenance.Mode.Value == record.MaintenanceLeaving && records.Quorum.Value.K > 0
	d.barred = d.memory.State().Maintenance && !d.isRecordedIn(records.Quorum.Value.Config) && !ends
	if leads || abandoned && !d.barred {
		d.who = ""
	}
	if idle := d.inactiveDuplicate(records); idle != d.idle {
		d.idle = idle
		if idle != "" {
			d.cfg.Logger.Warn("duplicate node name: another agent is running with this node's name", "problem", idle)
		}
	}
}

// refusedOwnRecord reports whether a record that this agent refused, and that is now gone, was its
// own. A record with the same saved state that has expired within one lease belonged to this node
// before its address changed.
func (d *duplicateDetector) refusedOwnRecord() bool {
	if d.copySince.IsZero() {
		return false // no such record was refused
	}
	if d.copy != "" {
		return false // another agent is known to have been running
	}
	return d.cfg.Clock.Since(d.copySince) <= d.cfg.Timing.TTL+d.cfg.Timing.Request
}

// recordIsCorrupt reports whether the member record with this node's name cannot be decoded.
func (d *duplicateDetector) recordIsCorrupt(records Records) bool {
	return slices.ContainsFunc(records.Garbled, func(h stored.Host) bool { return h.Name == d.cfg.Name })
}

// duplicateRecord returns the member record that another agent wrote with this node's name.
func (d *duplicateDetector) duplicateRecord(records Records) (stored.Host, bool) {
	at := slices.IndexFunc(records.Members, func(h stored.Host) bool { return h.Name == d.cfg.Name && !d.isOwn(h) })
	if at < 0 {
		return stored.Host{}, false
	}
	return records.Members[at], true
}

// isOwn reports whether this agent wrote the member record, possibly before a restart.
func (d *duplicateDetector) isOwn(h stored.Host) bool {
	if h.Session == leasing.LockerOf(d.locker).InForce() {
		return true
	}
	if !d.hasSameState(h) {
		return false
	}
	// The saved state is not enough, because an agent on a cloned disk has it too and would take
	// the original's locks. Such an agent has another address, or is recognized by detectCopy.
	sameAddress := h.Value.ConnURL == d.connURL()
	stillRunning := d.copy != "" && h.Session == d.copy
	return sameAddress && !stillRunning
}

// hasSameState reports whether the agent that wrote a member record has this agent's saved state.
func (d *duplicateDetector) hasSameState(h stored.Host) bool {
	origin := cmp.Or(h.Value.Origin, h.Value.Incarnation)
	if own := d.memory.State().Origin; own != "" && origin != "" {
		return own == origin
	}
	return h.Value.Place == d.cfg.Place
}

// detectCopy recognizes that the record of an apparent predecessor belongs to an agent that is still
// running. That happens if this host is a clone that advertises the address of the original. Either
// a server responds at that address while the local one is stopped, or the other agent takes its
// record back.
func (d *duplicateDetector) detectCopy(ctx context.Context, records Records, server pg.Status) {
	for _, h := range records.Members {
		switch {
		case h.Name != d.cfg.Name || !d.isOwn(h):
		case h.Session == leasing.LockerOf(d.locker).InForce():
			d.published = cmp.Or(d.published, d.cfg.Clock.Now())
			d.copySince = time.Time{}
		case !d.published.IsZero() && h.Session == d.predecessor:
			d.copy = h.Session
		case d.published.IsZero() && h.Session != d.predecessor:
			d.predecessor = h.Session
			if server.Ended() && d.addressResponds(ctx) {
				d.copy = h.Session
			}
		}
	}
}

// mayBeCopy reports whether the apparent predecessor may still take its record back.
func (d *duplicateDetector) mayBeCopy(records Records) bool {
	recent := d.published.IsZero() || d.cfg.Clock.Since(d.published) < d.cfg.Timing.Observe+d.cfg.Timing.Request
	streaming := slices.ContainsFunc(records.Members, func(h stored.Host) bool { return h.Value.State == "streaming" })
	// A replica that streams while this node's server is stopped suggests that the original is
	// running. A primary without members has no replica to show that, so its clone always waits.
	// Otherwise the clone would stop the original.
	originalMayRun := streaming || len(records.Quorum.Value.Members) == 0
	return d.predecessor != "" && recent && originalMayRun
}

// addressResponds reports whether a server responds at the address that this node advertises.
func (d *duplicateDetector) addressResponds(ctx context.Context) bool {
	if !d.cfg.Postgres.Supports(pg.FeatureProbe) {
		return false
	}
	ctx, cancel := d.request(ctx, "checking this node's address")
	defer cancel()
	return d.cfg.Postgres.Ping(ctx, pg.Upstream{Host: d.cfg.Host, Port: d.cfg.Port}) == nil
}

// nameTaken describes the other agent that owns this node's name, or returns "" if there is none.
func (d *duplicateDetector) nameTaken() string {
	if d.who == "" {
		return ""
	}
	text := fmt.Sprintf("another agent is running with the name %s on %s, so this agent is inactive; stop this agent or give it a unique name (setting \"node\")",
		d.cfg.Name, d.who)
	switch {
	case d.free.IsZero():
	case d.barred:
		text += "; the other agent is currently down, but this agent will not replace it in maintenance mode"
	default:
		text += fmt.Sprintf("; the other agent is currently down, and this agent will replace it if it stays down for %s", d.cfg.Timing.TTL)
	}
	return text
}

// inactiveDuplicate describes the agent that steps aside for this one, or returns "".
func (d *duplicateDetector) inactiveDuplicate(records Records) string {
	for _, idle := range records.Namesakes {
		if idle.Node == d.cfg.Name && d.notice == nil {
			return idle.String()
		}
	}
	return ""
}

// stepAside leaves the cluster to the agent that owns this node's name, and registers this agent as
// a duplicate. It stops the local server except in maintenance mode.
func (n *Node) stepAside(ctx context.Context, server pg.Status, why string) (outcome, error) {
	n.publisher.releaseMemberLock(ctx)
	n.publisher.releaseAlive(ctx)
	n.hold(ctx, &n.duplicate.notice, n.keys.Namesake(n.cfg.Name), string(stored.Encode(stored.Namesake{
		Format: stored.Format, Place: n.cfg.Place, ConnURL: n.connURL(), Version: n.cfg.Version,
	})))
	if server.Ended() || n.memory.State().Maintenance {
		return n.later().withReason(why), nil
	}
	n.cfg.Logger.Log(ctx, slog.LevelWarn, "stopping PostgreSQL", "because", why)
	return outcome{why: why}, n.server.stopWithin(ctx, n.cfg.Timing.TTL)
}
