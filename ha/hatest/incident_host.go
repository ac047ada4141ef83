package hatest

import (
	"strconv"
	"strings"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// loseHistory deletes the history file of the server's current timeline. After a restart, the
// server cannot find its WAL on that timeline.
func (s *simulation) loseHistory(h *host) (undo func()) {
	cluster := s.servers.cluster
	timeline := cluster.Server(h.name).Held.Timeline
	history := cluster.History(h.name, timeline)
	if !s.mayDestroy() || cluster.RemoveHistory(h.name, timeline) != nil {
		return nil
	}
	if history != nil {
		s.lostHistories[timeline] = history
	}
	s.destroyed[s.member(h.name)] = true
	s.world.Reach(markHistoryLost)
	return func() {}
}

func (s *simulation) damage(h *host) (undo func()) {
	if !s.mayDestroy() || s.servers.cluster.DamageData(h.name) != nil {
		return nil
	}
	s.destroyed[s.member(h.name)] = true
	return func() {}
}

// isCorrupt reports whether a member's data exists, but its server cannot start.
func (s *simulation) isCorrupt(m quorum.Member) bool {
	return s.servers.cluster.Server(m.Node).Corrupt && s.member(m.Node) == m
}

// damageWAL implements "damage-wal NODE BYTES server|agent". The server crashes and loses the tail
// of its WAL, but the host does not reboot. With "agent", the agent is killed at the same instant
// and restarts when the incident ends.
func (s *simulation) damageWAL(i Incident, h *host) (undo func()) {
	size, err := strconv.ParseUint(i.Args[1], 10, 40)
	if err != nil || h.Down || !s.mayDestroy() {
		return nil
	}
	defer s.oracle.recordErasure(h.name)()
	if s.servers.cluster.DamageWAL(h.name, pg.LSN(size)) != nil {
		return nil
	}
	s.destroyed[s.member(h.name)] = true
	if i.Args[2] == "agent" && h.Alive() {
		h.Agent.Kill()
		return h.Start
	}
	return func() {}
}

// scopes lists the valid second arguments of the incidents that can affect different parts of a host.
var scopes = map[string][]string{"readonly-disk": {"all", "data", "state"}, "drop-large": {"wal", "store"}}

// readOnlyDisk implements "readonly-disk NODE all|data|state". A running server crashes, because it
// can no longer write WAL, and no server can be started or reconfigured.
func (s *simulation) readOnlyDisk(i Incident, h *host) (undo func()) {
	data, state := 1, 1
	switch i.Args[1] {
	case "data":
		state = 0
	case "state":
		data = 0
	}
	if data > 0 {
		_ = s.servers.cluster.KillBackend(h.name) // the server may not be running
	}
	h.readOnlyData, h.readOnlyState = h.readOnlyData+data, h.readOnlyState+state
	return func() { h.readOnlyData, h.readOnlyState = h.readOnlyData-data, h.readOnlyState-state }
}

// hangDisk blocks all writes of a host's server and agent that begin before the incident ends.
func (s *simulation) hangDisk(i Incident, h *host) (undo func()) {
	until := s.plan.Length
	if i.For > 0 {
		until = min(until, s.world.Now()+i.For)
	}
	h.DiskHangsUntil = max(h.DiskHangsUntil, until)
	h.diskHangs.Add(1)
	return func() { h.diskHangs.Add(-1) }
}

// writesToDisk reports whether a step of a server operation fails on a read-only disk.
func writesToDisk(step string) bool {
	return !strings.HasPrefix(step, "stop/") && step != "start/kill"
}

// dropLarge implements "drop-large NODE wal|store". The host's links lose large packets, so its
// server can neither send nor receive WAL. With "store", its agent cannot read the records either,
// although it can still renew its session.
func (s *simulation) dropLarge(i Incident, h *host) (undo func()) {
	s.servers.narrow[h.name]++
	restore := func() {}
	if i.Args[1] == "store" {
		restore = h.DropLists()
	}
	return func() {
		s.servers.touch()
		s.servers.narrow[h.name]--
		restore()
	}
}

// losePackets makes the host's links lose packets. TCP hides that from everything but heartbeats,
// which notice the retransmissions, and the probes of a server, which take many round trips.
func (*simulation) losePackets(h *host) (undo func()) {
	h.losesPackets.Add(1)
	return func() { h.losesPackets.Add(-1) }
}

// isLossy reports whether the link between two hosts loses packets. The second host may be nil.
func isLossy(from, to *host) bool {
	return to != nil && from.losesPackets.Load()+to.losesPackets.Load() > 0
}

func (s *simulation) holdReplay(h *host) (undo func()) {
	if s.servers.cluster.HoldReplay(h.name, s.leader()) != nil {
		return nil
	}
	return func() { _ = s.servers.cluster.ReleaseReplay(h.name) }
}

// freezeCommit freezes the first backend on a server that is waiting for its commit, as if the
// process were stuck in the kernel.
func (s *simulation) freezeCommit(h *host) (undo func()) {
	for _, c := range s.clients {
		if c.session == nil || c.host != h.name || !c.waits || !c.session.Busy() {
			continue
		}
		name := c.session.Name()
		if s.servers.cluster.Freeze(h.name, name) == nil {
			s.world.Reach(markFrozenCommit)
			return func() { _ = s.servers.cluster.Thaw(h.name, name) } // the backend may have exited
		}
	}
	return nil
}

// disconnect closes all client sessions on a server, even during a commit.
func (s *simulation) disconnect(h *host) (undo func()) {
	for _, c := range s.clients {
		if c.session != nil && c.host == h.name {
			c.session.Close()
			c.leave()
		}
	}
	return func() {}
}

// recycle makes the primary remove WAL that a standby has not yet received. It drops the standby's
// slot, if that is inactive, and switches WAL segments.
func (s *simulation) recycle(h *host) (undo func()) {
	primary := s.leader()
	if primary == h.name || s.servers.cluster.DropSlot(primary, record.SlotName(h.name)) != nil {
		return nil
	}
	for range 3 {
		if s.servers.cluster.SwitchWAL(primary) != nil {
			break
		}
	}
	return func() {}
}

// loseTail simulates the loss of recent disk writes. It takes a snapshot of a host's disk, and when
// the incident ends, the host crashes and reboots from the snapshot. The last argument selects the
// part that is reverted: "all", or "data", "wal" or "state" to simulate separate disks.
func (s *simulation) loseTail(h *host, what string) (undo func()) {
	kept, snapshot := h.disk, s.servers.cluster.SnapshotDisk
	if what == "wal" {
		snapshot = s.servers.cluster.SnapshotWAL
	}
	restore, err := snapshot(h.name)
	if h.Down || err != nil {
		return nil
	}
	return func() {
		if h.Down || !s.mayDestroy() {
			return
		}
		start := h.Crash()
		defer s.oracle.recordErasure(h.name)()
		s.destroyed[h.disk.Member(h.name)] = true
		if what == "state" || what == "all" {
			h.disk = kept
			delete(s.oracle.confirmed, h.name) // the node may have forgotten that maintenance mode is on
		} else if h.disk.Pledge > kept.Pledge { // the data returns to an earlier term than the state
			s.dataSwapped[h.name] = true
		}
		if what != "state" {
			_ = restore() // fails only for an unknown node
		}
		start()
	}
}
