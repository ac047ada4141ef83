package hatest

import (
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

const ruleForeign = "foreign records obeyed"

// foreignKinds are the clusters that "wrong-store NODE KIND" can point a node at. All of them have
// the name, the node names and the namespace of the simulated cluster.
var foreignKinds = []string{
	"young",    // just created from a backup, so it has the same system identifier and lower terms
	"clone",    // like "young", but with higher terms
	"restored", // like "clone", after pghad restore --finish, so it has a higher data generation
	"other",    // like "restored", with a different system identifier
}

// drawWrongStore restarts one node, or all of them, with the wrong store in every eighth plan.
func drawWrongStore(p *Plan, r *rand.Rand) {
	// The foreign records share the simulated store, so dcs-relapse would delete them.
	if r.IntN(8) > 0 || len(p.Expect) > 0 || p.object || p.hasIncident("dcs-relapse") {
		return
	}
	at := (warmUp + time.Duration(r.Int64N(int64(30*time.Second)))).Round(time.Millisecond)
	kind := pick(r, foreignKinds...)
	for _, node := range pick(r, []string{target(p, r)}, p.nodeNames()) {
		p.Incidents = append(p.Incidents, Incident{At: at, Verb: "wrong-store", Args: []string{node, kind}, For: span(p, r)})
	}
}

// wrongStore restarts an agent with the store of another cluster, and again with its own store when
// the incident ends. In between, the node must neither accept nor change the foreign records, and no
// step of a data replacement may be permitted.
func (s *simulation) wrongStore(i Incident, h *host) (undo func()) {
	if !h.Alive() || h.agent.foreign != "" || !knowsItsCluster(h.disk) {
		return nil
	}
	prefix := "/foreign-" + i.Args[1]
	records := s.foreignRecords(i.Args[1])
	var seed dcs.Txn
	for _, kv := range records {
		seed.Then = append(seed.Then, dcs.Op{Key: prefix + kv.Key, Value: kv.Value})
	}
	if _, err := s.world.Store().Commit(context.Background(), seed); err != nil {
		return nil
	}
	s.world.OnCommit = append(s.world.OnCommit, func(host string, txn dcs.Txn) {
		for _, op := range txn.Then {
			if host == h.name && slices.ContainsFunc(seed.Then, func(seeded dcs.Op) bool { return seeded.Key == op.Key }) {
				s.violatef(ruleForeign, "%s changed %s", host, op.Key)
			}
		}
	})
	s.world.onSave = append(s.world.onSave, func(saved *host, before localstate.LocalState) {
		if now := h.disk; saved == h && h.agent.foreign != "" && (now.Remembered != before.Remembered || now.SeenTerm != before.SeenTerm) {
			s.violatef(ruleForeign, "%s remembers the records of another cluster", h.name)
		}
	})
	s.checkReplacement(h, stored.Parse(s.keys, records))
	restart := func(prefix string) {
		h.agent.foreign = prefix
		if h.Alive() {
			h.Agent.Kill()
			h.Start()
		}
	}
	restart(prefix)
	return func() { restart("") }
}

// knowsItsCluster reports whether a node can tell its cluster from others. A node that has lost its
// state joins the cluster that it is configured for.
func knowsItsCluster(state localstate.LocalState) bool {
	kept := safeguard.Remembered(state)
	return state.SystemID != "" && stored.Origin(kept.History, kept.Quorum) != ""
}

// checkReplacement runs the safeguard checks that the daemon makes before it starts a node. It
// reports a violation if another cluster's records would allow the node's data to be replaced.
func (s *simulation) checkReplacement(h *host, now stored.Cluster) {
	f := safeguard.Facts{
		Node: h.name, State: h.disk, Records: now, Data: safeguard.Data{Present: true, SystemID: h.disk.SystemID}, HasMarker: true,
	}
	if safeguard.Check(safeguard.Replace, f) == nil {
		s.violatef(ruleForeign, "%s may replace its data", h.name)
	}
	for _, f.Marker = range []safeguard.Marker{{}, {Term: 1}} { // as written by an earlier release, and by this one
		if step := safeguard.Next(f); step.Action != "" || step.Marker != f.Marker {
			s.violatef(ruleForeign, "%s follows the data generation of another cluster: %+v", h.name, step)
		}
	}
}

// foreignRecords returns the records of a cluster that node a leads. With an odd seed, they lack the
// fields that earlier releases do not write.
func (s *simulation) foreignRecords(kind string) []dcs.KV {
	const nonce, at = "foreign", "1999-12-31T00:00:00Z"
	primary, system, term := quorum.Member{Node: "a", Incarnation: nonce}, "1", uint64(1)
	for _, h := range s.world.machines() {
		if kind != "other" && h.disk.SystemID != "" {
			system = h.disk.SystemID
		}
	}
	history := stored.History{{ID: 1, Primary: "a", Timeline: 1, At: at, Cause: stored.CauseCreated}}
	if s.plan.Seed%2 == 0 {
		history[0].Origin = nonce
	}
	var kvs []dcs.KV
	if kind != "young" {
		term = 100_000
		history = history.With(stored.Term{ID: term, Primary: "a", Timeline: 1, At: at, Cause: stored.CauseReturned})
	}
	if kind == "restored" || kind == "other" {
		history[1].Cause = stored.CauseReplaced
		kvs = append(kvs, dcs.KV{Key: s.keys.Generation(), Value: stored.Encode(stored.Generation{
			Format: stored.Format, Number: 3, Nonce: nonce, Cause: record.GenerationRestored, Node: "a", Term: term, Former: system, At: at, Finished: at,
		})})
	}
	recorded := stored.Quorum{Format: stored.Format, Version: term, Nonce: nonce, Mode: quorum.ModeQuorum, Primary: primary}
	election := stored.FailoverState{Format: stored.Format, ID: term, Nonce: nonce, Phase: stored.PhaseTaken, Electorate: recorded.D(), Winner: primary}
	return append(kvs,
		dcs.KV{Key: s.keys.Initialize(), Value: []byte(system)},
		dcs.KV{Key: s.keys.Leader(), Value: []byte("a"), Created: 1},
		dcs.KV{Key: s.keys.Quorum(), Value: stored.Encode(recorded)},
		dcs.KV{Key: s.keys.FailoverState(), Value: stored.Encode(election)},
		dcs.KV{Key: s.keys.History(), Value: stored.Encode(history)},
	)
}

// prefixedStore presents the keys below a prefix as a separate store.
type prefixedStore struct {
	dcs.Store

	prefix string
}

func (s prefixedStore) Get(ctx context.Context, key string) (dcs.KV, error) {
	kv, err := s.Store.Get(ctx, s.prefix+key)
	kv.Key = strings.TrimPrefix(kv.Key, s.prefix)
	return kv, err
}

func (s prefixedStore) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	kvs, err := s.Store.List(ctx, s.prefix+prefix)
	for i := range kvs {
		kvs[i].Key = strings.TrimPrefix(kvs[i].Key, s.prefix)
	}
	return kvs, err
}

// Watch never delivers an update. Agents also poll, because any watch can go silent.
func (prefixedStore) Watch(ctx context.Context, _ string) <-chan dcs.Update {
	updates := make(chan dcs.Update)
	context.AfterFunc(ctx, func() { close(updates) })
	return updates
}

func (s prefixedStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	txn = dcs.Txn{If: slices.Clone(txn.If), Then: slices.Clone(txn.Then)}
	for i := range txn.If {
		txn.If[i].Key = s.prefix + txn.If[i].Key
	}
	for i := range txn.Then {
		txn.Then[i].Key = s.prefix + txn.Then[i].Key
	}
	return s.Store.Commit(ctx, txn)
}
