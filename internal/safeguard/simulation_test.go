package safeguard_test

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/prove"
)

var seeds = flag.Uint64("seeds", 100, "number of seeds for TestSimulation")

// TestSimulation runs the decisions of a data replacement against random sequences of upgrades,
// restores, elections, crashes between steps, lost and restored stores, writes by an earlier release,
// and nodes that are configured for the wrong cluster. The records are written by admin.Operator;
// data directories are modeled as labels. The oracles know which generation each label belongs to.
func TestSimulation(t *testing.T) {
	t.Parallel()
	prove.SkipIfShort(t)
	reached := map[string]bool{}
	for seed := range *seeds {
		s := newSimulation(t, seed, reached)
		for range 80 {
			s.event()
		}
		s.converge()
	}
	for _, situation := range []string{"retired", "retired after several generations", "deleted", "refused: foreign", "refused: stale", "crashed"} {
		require.True(t, reached[situation], "no seed reached %q", situation)
	}
}

// dataset is the content of a data directory.
type dataset struct {
	system     string
	generation int
}

// site holds the records of one cluster.
type site struct {
	name string
	now  stored.Cluster
	data dataset // the data of the cluster's primary
}

type node struct {
	name    string
	state   localstate.LocalState
	marker  *safeguard.Marker
	data    *dataset
	retired map[uint64]dataset
	uses    *site
}

type simulation struct {
	t       *testing.T
	rand    *rand.Rand
	reached map[string]bool
	log     []string
	clock   int64

	own      *site
	others   []*site
	nodes    []*node
	finished map[int]bool // generations of s.own for which an operator has run --finish
	backup   stored.Cluster
	// healthy holds the records of s.own from before its store was restored from a backup, or nil.
	healthy *stored.Cluster
}

func newSimulation(t *testing.T, seed uint64, reached map[string]bool) *simulation {
	t.Helper()
	s := &simulation{t: t, rand: rand.New(rand.NewPCG(seed, 0)), reached: reached, finished: map[int]bool{}}
	s.logf("seed %d", seed)
	s.own = &site{name: "ours", now: cluster("ours"), data: dataset{system: "7"}}
	other := &site{name: "other", now: cluster("other"), data: dataset{system: "8"}}
	other.now.Initialize.Value = "8"
	s.others = []*site{other, {name: "clone", now: cluster("clone"), data: dataset{system: "7"}}}
	s.backup = s.own.now
	for _, name := range []string{"a", "b", "c"} {
		n := &node{name: name, uses: s.own, retired: map[uint64]dataset{}}
		s.nodes = append(s.nodes, n)
		s.run(n, false)
	}
	return s
}

func (s *simulation) logf(format string, args ...any) {
	s.log = append(s.log, fmt.Sprintf(format, args...))
}

func (s *simulation) assert(ok bool, violation string) {
	s.t.Helper()
	if !ok {
		s.t.Fatalf("%s\n%s", violation, strings.Join(s.log, "\n"))
	}
}

func (s *simulation) nonce() string { return fmt.Sprintf("%08x", s.rand.Uint32()) }

func (s *simulation) wall() time.Time {
	s.clock++
	return time.Unix(s.clock, 0)
}

func (s *simulation) event() {
	n, other := s.nodes[s.rand.IntN(len(s.nodes))], s.others[s.rand.IntN(len(s.others))]
	switch s.rand.IntN(16) {
	case 0:
		n.uses = other
	case 1, 2:
		n.uses = s.own
	case 3:
		s.elect(other, stored.CauseFailover, 1)
		s.replace(other, "a")
		s.operate(other, func(o *operation.Client) error { return o.FinishGeneration(s.t.Context()) })
	case 4:
		if s.healthy == nil {
			s.elect(s.own, stored.CauseFailover, 1)
		}
	case 5, 6:
		s.replaceOn(n)
	case 7:
		s.finish()
	case 8:
		s.disturbStore()
	case 9:
		s.downgrade(n, other)
	default:
		s.run(n, true)
	}
}

func (s *simulation) facts(n *node) safeguard.Facts {
	f := safeguard.Facts{Node: n.name, State: n.state, Records: n.uses.now, HasMarker: n.marker != nil}
	if n.marker != nil {
		f.Marker = *n.marker
	}
	if n.data != nil {
		f.Data = safeguard.Data{Present: true, SystemID: n.data.system}
	}
	return f
}

// run starts the agent. If faults is true, the agent may crash after any write, and its main loop
// may read the records before the agent notices the data replacement.
func (s *simulation) run(n *node, faults bool) {
	s.logf("%s runs with the records of %s", n.name, n.uses.name)
	crashes := func() bool {
		crashed := faults && s.rand.IntN(6) == 0
		s.reached["crashed"] = s.reached["crashed"] || crashed
		return crashed
	}
	if faults && s.rand.IntN(3) == 0 {
		s.reconcile(n)
	}
	for range 2 {
		for {
			f := s.facts(n)
			step := safeguard.Next(f)
			if step.Action == "" && step.Marker == f.Marker {
				break
			}
			if s.perform(n, step.Action, f.Marker); crashes() {
				return
			}
			if step.Action == safeguard.Retire {
				if n.state = safeguard.Reset(n.state, "", f.Records); crashes() {
					return
				}
			}
			s.assert(n.uses == s.own, "marker written from foreign records")
			n.marker = &step.Marker
		}
		s.reconcile(n)
	}
}

func (s *simulation) perform(n *node, action safeguard.Action, marker safeguard.Marker) {
	switch {
	case action == safeguard.Retire && n.data != nil:
		s.logf("%s retires %v", n.name, *n.data)
		s.assert(n.uses == s.own, "data retired because of foreign records")
		s.assert(*n.data != s.own.data, "current data retired")
		s.reached["retired"] = true
		s.reached["retired after several generations"] = s.reached["retired after several generations"] || s.own.data.generation > n.data.generation+1
		s.setAside(n, marker.Number)
	case action == safeguard.DeleteRetired:
		s.logf("%s deletes %v", n.name, n.retired)
		s.assert(n.uses == s.own, "retired data deleted because of foreign records")
		s.assert(n.data != nil || s.healthy == nil, "retired data deleted although neither the node nor a primary has other data")
		s.assert(s.finished[cmp.Or(n.data, &s.own.data).generation], "retired data deleted without --finish")
		s.reached["deleted"] = s.reached["deleted"] || len(n.retired) > 0
		clear(n.retired)
	}
}

func (s *simulation) setAside(n *node, number uint64) {
	_, taken := n.retired[number]
	s.assert(!taken, "two retired directories have the same number")
	n.retired[number], n.data = *n.data, nil
}

// reconcile models ha.Node: it caches the records if they are trusted, and tries to clone the
// primary.
func (s *simulation) reconcile(n *node) {
	now, kept := n.uses.now, safeguard.Remembered(n.state)
	switch err := safeguard.Judge(n.state, kept, now); {
	case errors.Is(err, safeguard.ErrForeign):
		s.reached["refused: foreign"] = true
	case err != nil:
		s.reached["refused: stale"] = true
	case n.data == nil || n.data.system == now.Initialize.Value:
		s.assert(n.uses == s.own, "foreign records accepted")
		n.state = safeguard.Reset(n.state, n.state.Incarnation, now)
	}
	f := s.facts(n)
	if n.uses == s.own && s.healthy != nil { // No primary runs on a restored store.
		return
	}
	if safeguard.Check(safeguard.Overwrite, f) != nil || safeguard.Next(f).Outdated {
		return
	}
	s.assert(n.uses == s.own, "data overwritten from a foreign primary")
	s.assert(n.data == nil || *n.data == s.own.data, "outdated data overwritten instead of retired")
	data := s.own.data
	n.data, n.state.Incarnation = &data, s.nonce()
	n.state.Bind(now.Failover.Value.ID, now.Failover.Value.Nonce)
}

// elect starts a new term whose number is the last term's number plus leap.
func (s *simulation) elect(at *site, cause stored.Cause, leap uint64) {
	now, nonce := &at.now, s.nonce()
	primary := quorum.Member{Node: "a", Incarnation: nonce}
	now.Leader = stored.Lock{Holder: "a", Created: 1}
	now.Failover.Value = stored.FailoverState{Format: 1, ID: now.Failover.Value.ID + leap, Nonce: nonce, Phase: stored.PhaseTaken, Winner: primary}
	now.Quorum.Value = now.Quorum.Value.Next(nonce, quorum.Config{Mode: quorum.ModeQuorum, Primary: primary})
	now.History.Value = now.History.Value.With(stored.Term{
		ID: now.Failover.Value.ID, Primary: "a", Timeline: 1, At: s.wall().Format(time.RFC3339), Cause: cause,
	})
}

// operate runs an operator's command on a store that holds the records of a site.
func (s *simulation) operate(at *site, command func(*operation.Client) error) {
	ctx, keys, now := s.t.Context(), at.now.Keys, at.now
	backend := memory.New(memory.Config{})
	store := backend.Client("operator")
	defer backend.Close()
	now.Quorum.Value.Format, now.Quorum.Value.Mode, now.Failover.Value.Format = 1, quorum.ModeQuorum, 1
	ops := []dcs.Op{
		{Key: keys.Initialize(), Value: []byte(now.Initialize.Value)},
		{Key: keys.Quorum(), Value: stored.Encode(now.Quorum.Value)},
		{Key: keys.FailoverState(), Value: stored.Encode(now.Failover.Value)},
		{Key: keys.History(), Value: stored.Encode(now.History.Value)},
		{Key: keys.Status(), Value: stored.Encode(now.Status.Value)},
	}
	if now.Generation.Value.Number > 0 {
		ops = append(ops, dcs.Op{Key: keys.Generation(), Value: stored.Encode(now.Generation.Value)})
	}
	_, err := store.Commit(ctx, dcs.Txn{Then: ops})
	require.NoError(s.t, err)
	o, err := operation.NewClient(operation.Config{Store: store, Keys: keys, Wall: s.wall})
	require.NoError(s.t, err)
	require.NoError(s.t, command(o))
	kvs, err := store.List(ctx, keys.Prefix())
	require.NoError(s.t, err)
	at.now = stored.Parse(keys, kvs)
	at.now.Leader = stored.Lock{Holder: at.now.Failover.Value.Winner.Node, Created: 1}
}

// replace restores or upgrades a site, and returns the member that holds the new data.
func (s *simulation) replace(at *site, name string, after ...uint64) quorum.Member {
	at.data.generation++
	if s.rand.IntN(3) == 0 { // An upgrade changes the system identifier.
		at.data.system = s.nonce()
	}
	s.logf("%s is replaced by %v", at.name, at.data)
	r := operation.Replacement{
		Nonce: s.nonce(), Cause: record.GenerationRestored, Member: quorum.Member{Node: name, Incarnation: s.nonce()},
		SystemID: at.data.system, Timeline: 1, After: slices.Max(append(after, 0)),
	}
	s.operate(at, func(o *operation.Client) error {
		_, err := o.ReplaceData(s.t.Context(), r)
		return err
	})
	return r.Member
}

// replaceOn runs pghad restore or pghad upgrade on a node.
func (s *simulation) replaceOn(n *node) {
	f := s.facts(n)
	if safeguard.Check(safeguard.Replace, f) != nil {
		return
	}
	s.assert(n.uses == s.own, "the data of a foreign cluster was replaced")
	if s.healthy != nil { // The node can detect a stale store only if it has read newer records.
		s.assert(n.state.SeenTerm <= s.own.now.Failover.Value.ID, "data replaced on a store that the node knows to be stale")
		return
	}
	if n.data != nil {
		s.setAside(n, f.Marker.Number)
	}
	member := s.replace(s.own, n.name, f.Marker.Number)
	data, marker := s.own.data, safeguard.Marker{Number: f.Marker.Number}.Joined(s.own.now.Generation.Value)
	n.data, n.marker, n.state = &data, &marker, safeguard.Reset(n.state, member.Incarnation, s.own.now)
	n.state.Bind(s.own.now.Failover.Value.ID, s.own.now.Failover.Value.Nonce)
	if s.rand.IntN(3) == 0 { // A test cluster is built from a snapshot of the store and then restored.
		copied := &site{name: "snapshot", now: s.own.now, data: s.own.data}
		copied.now.Status.Value = stored.Status{Format: 1, Committed: stored.Committed{Term: n.state.Pledge, Position: at(1, 100)}}
		s.replace(copied, "a")
		s.operate(copied, func(o *operation.Client) error { return o.FinishGeneration(s.t.Context()) })
		f := s.facts(n)
		f.Records, f.State.Committed = copied.now, committedAt(n.state.Pledge, at(1, 200))
		s.assert(errors.Is(safeguard.Next(f).Wait, safeguard.ErrForeign), "data is not protected from a copy of the store")
	}
}

func (s *simulation) finish() {
	if s.healthy == nil && s.own.now.Generation.Value.Number > 0 {
		s.logf("--finish")
		s.finished[s.own.data.generation] = true
		s.operate(s.own, func(o *operation.Client) error { return o.FinishGeneration(s.t.Context()) })
	}
}

// disturbStore takes a backup of the store, restores it, or rebuilds the records after a restore.
func (s *simulation) disturbStore() {
	switch {
	case s.healthy != nil:
		s.rebuild()
	case s.rand.IntN(2) == 0:
		s.backup = s.own.now
	default:
		s.logf("the store is restored")
		healthy := s.own.now
		s.healthy, s.own.now = &healthy, s.backup
		s.own.now.Leader = stored.Lock{}
	}
}

// rebuild writes the records that the nodes have cached. Those do not include the generation
// record.
func (s *simulation) rebuild() {
	s.logf("the records are rebuilt")
	generation := s.own.now.Generation
	if s.rand.IntN(2) == 0 { // An operator has emptied the store first.
		generation = record.Rec[stored.Generation]{}
	}
	s.own.now, s.healthy = *s.healthy, nil
	s.own.now.Generation = generation
	s.elect(s.own, stored.CauseRebuilt, 1000)
}

// downgrade drops the fields that an earlier release does not know from the records and, on a node
// that is up to date, from the marker.
func (s *simulation) downgrade(n *node, other *site) {
	s.logf("an earlier release rewrites the records and the marker of %s", n.name)
	for _, at := range []*site{s.own, other} {
		at.now.History.Value = slices.Clone(at.now.History.Value)
		at.now.History.Value[0].Origin, at.now.Generation.Value.Previous = "", nil
	}
	if n.marker != nil && n.data != nil && *n.data == s.own.data {
		n.marker = &safeguard.Marker{Number: n.marker.Number, Deleted: n.marker.Deleted}
	}
}

// converge repairs every fault and checks that all nodes end up with the current data.
func (s *simulation) converge() {
	if s.healthy != nil {
		s.rebuild()
	}
	for _, n := range s.nodes {
		n.uses = s.own
		s.run(n, false)
		s.assert(n.data != nil && *n.data == s.own.data, n.name+" did not get the current data")
		if g := safeguard.LastReplacement(s.own.now); g.Finished != "" {
			s.assert(len(n.retired) == 0, n.name+" keeps retired data after --finish")
		}
	}
}
