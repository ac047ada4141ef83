package hatest

import (
	"context"
	"strconv"

	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/pg"
)

// impostor connects a WAL receiver to the primary under a node's name. Its acknowledgments do not
// reflect the node's data, so that node counts as a destroyed copy.
func (s *simulation) impostor(h *host) (undo func()) {
	member, primary := s.member(h.name), s.leader()
	if h.name != primary && !s.mayDestroy() {
		return nil
	}
	end, err := s.servers.cluster.AddReceiver(h.name, primary, member.String())
	if err != nil {
		return nil
	}
	if h.name == primary { // the primary is not a member of its own quorum
		return end
	}
	s.destroyed[member] = true
	s.oracle.impostors[primary]++
	return func() {
		end()
		s.oracle.impostors[primary]--
	}
}

// promoteByHand promotes a standby without its agent. The node must then abandon its incarnation,
// so it counts as a destroyed copy.
func (s *simulation) promoteByHand(h *host) (undo func()) {
	if !s.mayDestroy() || s.servers.cluster.SignalPromotion(h.name) != nil {
		return nil
	}
	s.oracle.byHand[h.name] = true
	if h.readOnlyState > 0 { // the agent cannot record the promotion
		s.dataSwapped[h.name] = true
	}
	s.destroyed[s.member(h.name)] = true
	return func() {}
}

// load writes the given number of bytes of WAL.
func (s *simulation) load(i Incident, h *host) (undo func()) {
	size, err := strconv.ParseUint(i.Args[1], 10, 40)
	if err != nil || s.servers.cluster.Load(h.name, pg.LSN(size)) != nil {
		return nil
	}
	return func() {}
}

// savepoints opens a transaction with more than 64 subtransactions. A server that restarts as a
// standby while it is open accepts no sessions.
func (s *simulation) savepoints(h *host) (undo func()) {
	end, err := s.servers.cluster.Overflow(h.name)
	if err != nil {
		return nil
	}
	return func() { s.servers.touch(); end() }
}

// symptom gives a server a pgmodel.Symptom.
func (s *simulation) symptom(i Incident, h *host) (undo func()) {
	cure, err := s.servers.cluster.Afflict(h.name, pgmodel.Symptom(i.Args[1]))
	if err != nil {
		return nil
	}
	return func() { s.servers.touch(); cure() }
}

// lockRole revokes the replication role's right to log in.
func (s *simulation) lockRole(h *host) (undo func()) {
	unlock, err := s.servers.cluster.LockRole(h.name)
	if err != nil {
		return nil
	}
	return func() { s.servers.touch(); unlock() }
}

// receiver connects a third-party WAL receiver that reports a position the given number of bytes
// ahead of the real one.
func (s *simulation) receiver(i Incident, h *host) (undo func()) {
	ahead, err := strconv.ParseUint(i.Args[1], 10, 40)
	if err != nil {
		return nil
	}
	end, err := s.servers.cluster.AddReceiverAhead(operatorHost, h.name, "backup", pg.LSN(ahead))
	if err != nil {
		return nil
	}
	return end
}

// emptySetting clears synchronous_standby_names on a server, bypassing its agent.
func (s *simulation) emptySetting(h *host) (undo func()) {
	s.oracle.emptied[h.name] = true
	s.operate(func(ctx context.Context, d *console) error {
		return d.onServer(ctx, s.servers, h.name, func(ctx context.Context, k *controller) error {
			return k.SetSync(ctx, pg.SyncSetting{})
		})
	})
	return func() {}
}

// terminate asks a server to shut down, as another program would with a signal.
func (s *simulation) terminate(h *host) (undo func()) {
	if h.Down || s.records.Maintenance.On() || s.servers.cluster.Server(h.name).Process != pg.ProcessRunning {
		return nil
	}
	s.operate(func(ctx context.Context, d *console) error {
		return d.onServer(ctx, s.servers, h.name, func(ctx context.Context, k *controller) error {
			return k.Stop(ctx, pg.StopFast)
		})
	})
	return func() {}
}
