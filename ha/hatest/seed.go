package hatest

import (
	"math/rand/v2"

	hash "github.com/pghad/pghad/internal/simworld/digest"
	"github.com/pghad/pghad/internal/simworld/noise"
)

type digest = hash.Digest

func newDigest() digest { return hash.New() }

// stream names an independent random number stream. Drawing from one stream never affects another.
type stream string

const (
	streamTopology   stream = "topology"
	streamFaults     stream = "faults"
	streamPlanned    stream = "planned"
	streamGuard      stream = "guard"
	streamExits      stream = "exits"
	streamHangs      stream = "hangs"
	streamModes      stream = "modes"
	streamSwarm      stream = "swarm"
	streamGroup      stream = "group"
	streamTiming     stream = "timing"
	streamBudget     stream = "budget"
	streamLosses     stream = "losses"
	streamTails      stream = "tails"
	streamWALDamage  stream = "wal-damage"
	streamForeign    stream = "foreign"
	streamSchedules  stream = "schedules"
	streamCascades   stream = "cascades"
	streamNamesakes  stream = "namesakes"
	streamSkew       stream = "skew"
	streamCareless   stream = "careless"
	streamOrders     stream = "orders"
	streamOverrides  stream = "overrides"
	streamRestores   stream = "restores"
	streamNoFailover stream = "nofailover"
	streamMeddling   stream = "meddling"
	streamRelapses   stream = "relapses"
	streamOutages    stream = "outages"
	streamSilence    stream = "silence"
	streamPartitions stream = "partitions"
	streamTorn       stream = "torn"
	streamDated      stream = "dated"
	streamUntrue     stream = "untrue"
	streamObject     stream = "object"
	streamWorkload   stream = "workload"
)

// newRand returns a generator for values that are drawn in a fixed order, such as the parts of a
// plan.
func newRand(seed uint64, s stream) *rand.Rand { return noise.Rand(seed, string(s)) }

func newNoise(seed uint64, s stream) noise.Noise { return noise.Stream(seed, string(s)) }
