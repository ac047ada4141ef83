package walcuts_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// The layouts of a cluster.
const (
	servers = "servers" // three servers
	witness = "witness" // two servers and a witness
)

// relation is the position of the second standby's cut relative to the first one's.
type relation string

const (
	equal        relation = "equal"
	justBehind   relation = "just-behind"   // in the same record
	segmentStart relation = "segment-start" // in the same record, at the start of the same segment
	behind       relation = "behind"
	ahead        relation = "ahead"
	withFullCopy relation = "complete" // the second standby receives everything
)

// plan describes one cut.
type plan struct {
	name   string // the scenario, or the number of a random cut
	seed   uint64
	layout string
	kind   string
	where  func(position) bool // if set, narrows the kind
	// second is the cut of the second standby. The first standby's cut is of the planned kind.
	second       relation
	witnessFirst bool
	// overflow keeps a transaction with overflowed subtransactions open from before the last
	// restartpoint until the failure.
	overflow bool
	restart  bool // restart a replica before the cut
	// linger delays the failure until the nodes have had time to act on the positions at the cut.
	linger bool
	power  bool // all hosts fail, instead of only the primary's
}

func (p plan) String() string {
	parts := []string{p.layout, p.kind, "second standby " + string(p.second)}
	for _, option := range []struct {
		set  bool
		name string
	}{
		{p.witnessFirst, "witness first"},
		{p.overflow, "open transaction"},
		{p.restart, "restarted replica"},
		{p.linger, "lingering"},
		{p.power, "power failure"},
	} {
		if option.set {
			parts = append(parts, option.name)
		}
	}
	return p.name + ": " + strings.Join(parts, ", ")
}

// scenarios lists the cuts that have caused an outage or a loss in the past.
var scenarios = []plan{
	// A standby without sessions could not vote or rejoin.
	{name: "overflow-power", layout: servers, kind: "commit", second: equal, overflow: true, power: true},
	{name: "overflow-restart", layout: servers, kind: "commit", second: equal, overflow: true, restart: true},
	{name: "overflow-rejoin", layout: servers, kind: "commit", second: equal, overflow: true},
	// The replay position was at the end of a segment whose last page had not arrived.
	{name: "interrupted-switch", layout: servers, kind: "switch-padding", second: equal, where: lacksLastPage},
	// The witness removed the start of a record that the replica had only partly received.
	{name: "witness-retention", layout: witness, kind: "deep-in-large-record", second: withFullCopy, linger: true},
	// The other replica requested WAL beyond the end of the new primary's.
	{name: "segment-boundary", layout: servers, kind: "segment-boundary-in-record", second: equal},
	// The witness reported damage if no record started in the requested segment.
	{name: "witness-continuation", layout: witness, kind: "end-of-large-record", second: segmentStart, witnessFirst: true},
}

func lacksLastPage(p position) bool { return p.at+pageSize <= p.record.next }

// randomPlan returns the plan of a numbered cut. Consecutive numbers cycle through all combinations
// of layouts and kinds.
func randomPlan(seed uint64, number int, layouts, kindNames []string) plan {
	random := rand.New(rand.NewPCG(seed, uint64(number)))
	p := plan{
		name:     fmt.Sprintf("cut-%d", number),
		seed:     random.Uint64(),
		layout:   layouts[number%len(layouts)],
		kind:     kindNames[(seed+uint64(number/len(layouts)))%uint64(len(kindNames))],
		second:   []relation{equal, equal, equal, justBehind, segmentStart, behind, ahead, withFullCopy}[random.IntN(8)],
		overflow: random.IntN(2) == 0,
		power:    random.IntN(6) == 0,
	}
	k, _ := kindNamed(p.kind)
	p.witnessFirst = p.layout == witness && random.IntN(2) == 0
	p.restart = random.IntN(4) == 0 && k.needs != newTimeline
	p.linger = p.layout == witness && k.needs == hugeRecord && random.IntN(2) == 0
	return p
}

// secondCut chooses the second standby's position. It falls back to an equal cut if the WAL has no
// position with the planned relation.
func (p plan) secondCut(positions []position, first position, random *rand.Rand) position {
	last := positions[len(positions)-1]
	second, found := pick(positions, random, func(other position) bool {
		switch p.second {
		case justBehind:
			return other.at < first.at && other.record == first.record
		case segmentStart:
			return other.record == first.record && other.at == (first.at-1)/segmentSize*segmentSize
		case behind:
			return other.at < first.at
		case ahead:
			return other.at > first.at
		case withFullCopy:
			return other == last
		case equal:
		}
		return false
	})
	if !found {
		return first
	}
	return second
}
