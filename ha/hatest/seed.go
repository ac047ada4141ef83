package hatest

import (
	"math/rand/v2"

	"github.com/pghad/pghad/internal/test/simworld"
)

type digest = simworld.Digest

func newDigest() digest { return simworld.NewDigest() }

// randStream names an independent random number stream. Drawing from one stream never affects
// another.
type randStream string

const (
	streamTopology    randStream = "topology"
	streamFaults      randStream = "faults"
	streamPlanned     randStream = "planned"
	streamGuard       randStream = "guard"
	streamExits       randStream = "exits"
	streamHangs       randStream = "hangs"
	streamModes       randStream = "modes"
	streamSwarm       randStream = "swarm"
	streamGroup       randStream = "group"
	streamTiming      randStream = "timing"
	streamBudget      randStream = "budget"
	streamLosses      randStream = "losses"
	streamTails       randStream = "tails"
	streamWALDamage   randStream = "wal-damage"
	streamForeign     randStream = "foreign"
	streamSchedules   randStream = "schedules"
	streamCascades    randStream = "cascades"
	streamNamesakes   randStream = "namesakes"
	streamSkew        randStream = "skew"
	streamCareless    randStream = "careless"
	streamConsumer    randStream = "consumer"
	streamOrders      randStream = "orders"
	streamOverrides   randStream = "overrides"
	streamRestores    randStream = "restores"
	streamNoFailover  randStream = "nofailover"
	streamWitness     randStream = "witness"
	streamLarge       randStream = "large"
	streamSymptoms    randStream = "symptoms"
	streamSavepoints  randStream = "savepoints"
	streamLimits      randStream = "limits"
	streamDiskFaults  randStream = "disk faults"
	streamPacketLoss  randStream = "packet loss"
	streamFeatures    randStream = "features"
	streamZones       randStream = "zones"
	streamMeddling    randStream = "meddling"
	streamRelapses    randStream = "relapses"
	streamOutages     randStream = "outages"
	streamSilence     randStream = "silence"
	streamPartitions  randStream = "partitions"
	streamSingleFault randStream = "single fault"
	streamTorn        randStream = "torn"
	streamDated       randStream = "dated"
	streamUntrue      randStream = "untrue"
	streamObject      randStream = "object"
	streamRepeats     randStream = "repeats"
	streamTags        randStream = "tags"
	streamWorkload    randStream = "workload"
)

// newRand returns a generator for values that are drawn in a fixed order, such as the parts of a
// plan.
func newRand(seed uint64, s randStream) *rand.Rand { return simworld.Rand(seed, string(s)) }

func newNoise(seed uint64, s randStream) simworld.Noise { return simworld.NoiseStream(seed, string(s)) }
