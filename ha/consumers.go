package ha

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/pghad/pghad/ha/internal/slots"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// consumerManager protects the consumers of failover slots, as decided by package slots.
type consumerManager struct {
	*env

	state   slots.ConsumerState
	trouble lastError
	// tracker is set while this node is the leader and has opened client access in its term.
	tracker atomic.Pointer[QuorumTracker]
}

// confirmed implements pg.Consumers.Confirmed.
func (k *consumerManager) confirmed(view pg.SyncView) pg.LSN {
	if tracker := k.tracker.Load(); tracker != nil {
		return tracker.Confirmed(view)
	}
	return 0
}

// update configures the server if an update is due.
func (k *consumerManager) update(ctx context.Context, view slots.View) {
	plan := k.state.Step(view)
	if !plan.Due {
		return
	}
	err := k.keep(ctx, pg.Consumers{Confirmed: k.confirmed, Synchronize: plan.Synchronize, Expedite: plan.Expedite})
	if ctx.Err() != nil {
		return
	}
	k.state.Applied(view, err)
	if k.trouble.note(err) {
		k.cfg.Logger.WarnContext(ctx, "could not protect the logical replication slots", "error", err)
	}
}

func (k *consumerManager) keep(ctx context.Context, consumers pg.Consumers) error {
	ctx, cancel := k.request(ctx, "protecting logical replication slots")
	defer cancel()
	return k.cfg.Postgres.KeepConsumers(ctx, consumers)
}

// leave prepares a primary for running without an agent in maintenance mode. Nothing can confirm
// positions then, so its consumers wait for all members that are streaming. That is safe because the
// quorum cannot change either. With fewer than k such members, they keep waiting for the agent.
func (k *consumerManager) leave(ctx context.Context, recorded quorum.Config) {
	server, err := k.cfg.Postgres.Status(ctx)
	if err != nil {
		k.cfg.Logger.WarnContext(ctx, "could not query the server; any consumers of failover slots will wait until pghad runs again", "error", err)
		return
	}
	if !server.IsPrimary() || !server.GateOpen || !server.Logical.FailoverSlots {
		return
	}
	var names []string
	needed := max(recorded.K, server.Sync.K)
	for _, m := range recorded.Members {
		if needed <= 0 || !quorum.Streams(pg.SyncView{Senders: server.Senders}, m) {
			continue
		}
		if slices.Contains(server.Sync.Names, m.String()) {
			names = append(names, record.SlotName(m.Node))
		}
	}
	if len(names) < needed {
		k.cfg.Logger.WarnContext(ctx, "too few standbys are streaming; any consumers of failover slots will wait until pghad runs again")
	} else if err := k.keep(ctx, pg.Consumers{StandbySlots: names}); err != nil {
		k.cfg.Logger.WarnContext(ctx, "consumers of failover slots may wait until pghad runs again", "error", err)
	}
}

// warnings returns the problem that stalls consumers or prevents synchronization, if there is one.
func (k *consumerManager) warnings() []string {
	if k.trouble == "" {
		return nil
	}
	return []string{string(k.trouble)}
}

// lostSlots returns the former primary's logical slots that the promoted server of the given node does
// not have.
func lostSlots(records Records, server pg.Status, node string) []string {
	wasPrimary := records.Status.Value.Leader == node
	var lost []string
	for _, slot := range records.Status.Value.Logical.Slots {
		kept := slices.ContainsFunc(server.Logical.Slots, func(own pg.LogicalSlot) bool {
			// On another node, only a failover slot is a copy. Any other slot of the same name is left
			// over from an earlier term.
			isSame := wasPrimary || slot.Failover && own.Failover
			return own.Name == slot.Name && isSame && !own.Invalid
		})
		if !kept && !slot.Invalid {
			lost = append(lost, slot.Name)
		}
	}
	return lost
}
