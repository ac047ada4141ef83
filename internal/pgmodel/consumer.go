package pgmodel

import (
	"context"
	"slices"

	"github.com/pghad/pghad/pg"
)

// KeepConsumers implements pg.Controller. It takes effect at once and lasts until the server
// exits. Slot synchronization is not modeled.
func (k *Controller) KeepConsumers(_ context.Context, consumers pg.Consumers) error {
	return locked(k.c, func() error {
		if k.s.proc == nil {
			return pg.ErrNotRunning
		}
		k.s.proc.consumers = &consumers
		return nil
	})
}

// Consume returns the newest commit that a node may now send to the consumer of a failover slot. It
// returns false if there is none, or if the node is not a running primary. It does not require client
// access to be open, because a consumer can connect with the replication role.
func (c *Cluster) Consume(node string) (Commit, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.server(node)
	if s == nil || s.proc == nil || s.proc.phase != phasePrimary || s.proc.unresponsive() || s.proc.consumers == nil {
		return Commit{}, false
	}
	p := s.proc
	limit := p.flushed()
	if confirmed := p.consumers.Confirmed; confirmed != nil {
		setting := p.postmaster.read.Sync
		limit = confirmed(pg.SyncView{Setting: setting, Flush: limit, Senders: p.sync.show(p, setting)})
	} else {
		for _, name := range p.consumers.StandbySlots {
			limit = min(limit, s.disk.slotsFrom()[name])
		}
	}
	for _, commit := range slices.Backward(c.ledger) {
		if commit.End <= limit && s.holds(commit.Record, commit.End) {
			return *commit, true
		}
	}
	return Commit{}, false
}
