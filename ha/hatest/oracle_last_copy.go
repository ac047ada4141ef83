package hatest

import (
	"slices"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/pgmodel"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// ruleLastCopy is violated if an agent or a walreceiver destroys the last copy of an acknowledged
// commit without an operator's order.
const ruleLastCopy = "last copy of a commit destroyed"

// lastCopyOracle finds the acknowledged commits that an automatic action has removed from the last
// disk that had them. It uses only the PostgreSQL model and the leaders' status records.
type lastCopyOracle struct {
	world *world
	// destroyed is called for each such commit. The action names the effect or the server event.
	destroyed func(h *host, action string, row *ackedCommit)

	acked     map[pgmodel.RecordID]*ackedCommit
	discarded map[string]func() []pgmodel.RecordID // by host
	statuses  map[string]*publishedStatus          // by host, for the current run of its server
	pending   []hostEffect                         // effects that take place during the current event
}

// ackedCommit is a commit that the durability guarantee covers.
type ackedCommit struct {
	pgmodel.Commit

	async  bool             // it was acknowledged in async mode
	status *publishedStatus // of the primary that acknowledged it
}

// publishedStatus is the last `status` record that a leader wrote during one run of its server.
type publishedStatus struct{ value []byte }

type hostEffect struct {
	host   *host
	effect string
}

// withinLag reports whether a failover in async mode may lose the commit. That is the case if the
// commit is within maxLag of the last position that its primary published, or after that position.
func (c *ackedCommit) withinLag(maxLag pg.LSN) bool {
	status, err := stored.Decode[stored.Status]("status", c.status.value)
	return err != nil || c.End+maxLag > status.Flushed
}

func newLastCopyOracle(w *world, isStatusKey func(string) bool, destroyed func(*host, string, *ackedCommit)) *lastCopyOracle {
	o := &lastCopyOracle{
		world: w, destroyed: destroyed, acked: map[pgmodel.RecordID]*ackedCommit{},
		discarded: map[string]func() []pgmodel.RecordID{}, statuses: map[string]*publishedStatus{},
	}
	for _, h := range w.withServers() {
		o.discarded[h.name], o.statuses[h.name] = w.servers.cluster.TrackDiscarded(h.name), &publishedStatus{}
	}
	w.OnCommit = append(w.OnCommit, func(host string, txn dcs.Txn) {
		for _, op := range txn.Then {
			if status := o.statuses[host]; status != nil && isStatusKey(op.Key) {
				status.value = op.Value
			}
		}
	})
	w.onEffect = append(w.onEffect, o.beforeEffect)
	w.servers.fired = append(w.servers.fired, o.fired)
	w.Background = append(w.Background, o.afterEvent)
	return o
}

// acknowledge puts a commit under the oracle's protection.
func (o *lastCopyOracle) acknowledge(row pgmodel.Commit, async bool) *ackedCommit {
	if o.acked[row.Record] == nil {
		o.acked[row.Record] = &ackedCommit{Commit: row, async: async, status: o.statuses[row.Node]}
	}
	return o.acked[row.Record]
}

// beforeEffect ignores what the host has lost so far, because only a fault can have removed it. A
// fault that removes WAL also stops the server, so an effect always precedes the next walreceiver.
func (o *lastCopyOracle) beforeEffect(a *agent, h *host, effect string) {
	o.discarded[h.name]()
	if effect == "start/launch" {
		o.statuses[h.name] = &publishedStatus{}
	}
	if a.host == h {
		o.pending = append(o.pending, hostEffect{h, effect})
	}
}

func (o *lastCopyOracle) afterEvent() {
	for _, e := range o.pending {
		if !e.host.Down { // otherwise a fault struck at a crash point
			o.check(e.host, e.effect)
		}
	}
	o.pending = o.pending[:0]
}

// fired checks the server events that can remove WAL. A walreceiver overwrites conflicting WAL, and
// a promotion drops the WAL that recovery did not replay.
func (o *lastCopyOracle) fired(e pgmodel.Event) {
	if e.Action == "receive" || e.Action == "choose timeline" {
		o.check(o.world.host(e.Node), e.Process+"/"+e.Action)
	}
}

func (o *lastCopyOracle) check(h *host, action string) {
	for _, id := range o.discarded[h.name]() {
		if row := o.acked[id]; row != nil && !o.hasCopy(row.Commit) {
			o.destroyed(h, action, row)
		}
	}
}

// hasCopy reports whether any host has the commit in a data directory. WAL that a rewind saved does
// not count.
func (o *lastCopyOracle) hasCopy(row pgmodel.Commit) bool {
	cluster := o.world.servers.cluster
	return slices.ContainsFunc(o.world.withServers(), func(h *host) bool {
		return cluster.Contains(h.name, row) || cluster.Keeps(h.name, row)
	})
}

// watchLastCopies applies ruleLastCopy to a single cluster. It must be called after the other
// oracles were registered, because they decide which commits the guarantee covers.
func (s *simulation) watchLastCopies() {
	isStatusKey := func(key string) bool { return key == s.keys.Status() }
	o := newLastCopyOracle(s.world, isStatusKey, func(h *host, action string, row *ackedCommit) {
		if !s.mayDiscard(row) && !slices.Contains(h.orderedToDiscard, row.Record) {
			s.violatef(ruleLastCopy, "%s of %s destroyed the last copy of %s (%s), which %s acknowledged", action, h.name, row.ID, positionOf(row.Commit), row.Node)
		}
	})
	s.servers.fired = append(s.servers.fired, func(e pgmodel.Event) {
		if acked := s.oracle.acked; e.Action == "acknowledge" && len(acked) > 0 {
			o.acknowledge(acked[len(acked)-1], s.oracle.recorded.Mode == quorum.ModeAsync)
		}
	})
}

// mayDiscard reports whether async mode or an operator's decision permits the loss of a commit.
func (s *simulation) mayDiscard(row *ackedCommit) bool {
	if (row.async || s.oracle.endedAsync(row.Timeline)) && row.withinLag(clusterstate.DefaultMaxLag) {
		return true
	}
	return slices.ContainsFunc(s.records.History.Value, func(term stored.Term) bool { return s.decidesLoss(term, row.Commit) })
}
