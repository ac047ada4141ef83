package simworld

import (
	"math"
	"math/rand/v2"
	"time"
)

// splitMix is one step of SplitMix64, a bijective mixing function.
func splitMix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ (x >> 30)) * 0xbf58476d1ce4e5b9
	x = (x ^ (x >> 27)) * 0x94d049bb133111eb
	return x ^ (x >> 31)
}

// Noise derives random numbers from identities. The same event gets the same number in any two runs
// of a seed, whatever else happens in them. This makes plans shrinkable, because removing one event
// leaves the others unchanged.
type Noise struct{ seed uint64 }

// newNoise returns the noise for a seed.
func newNoise(seed uint64) Noise { return Noise{seed} }

// NoiseStream returns independent noise for one purpose within a run. Drawing from one stream never
// affects another.
func NoiseStream(seed uint64, purpose string) Noise { return newNoise(streamSeed(seed, purpose)) }

// Rand returns a sequential generator for one purpose, such as generating a plan.
func Rand(seed uint64, purpose string) *rand.Rand {
	first := streamSeed(seed, purpose)
	return rand.New(rand.NewPCG(first, splitMix(first)))
}

func streamSeed(seed uint64, purpose string) uint64 {
	return splitMix(seed ^ uint64(NewDigest().Str(purpose)))
}

// Of returns the random number for the given purpose (what) and identity.
func (n Noise) Of(what string, id Digest) Roll {
	return Roll(splitMix(n.seed ^ uint64(NewDigest().Str(what).Num(uint64(id)))))
}

// Roll is one random number.
type Roll uint64

// Unit returns a number in [0, 1).
func (r Roll) Unit() float64 { return float64(r>>11) / (1 << 53) }

// Chance returns true with probability p.
func (r Roll) Chance(p float64) bool { return r.Unit() < p }

// Between returns a uniformly distributed duration between low and high.
func (r Roll) Between(low, high time.Duration) time.Duration {
	return low + time.Duration(r.Unit()*float64(high-low))
}

// Spread returns a log-uniformly distributed duration between low and high.
func (r Roll) Spread(low, high time.Duration) time.Duration {
	if low <= 0 || high <= low {
		return max(low, 0)
	}
	return time.Duration(float64(low) * math.Exp(r.Unit()*math.Log(float64(high)/float64(low))))
}

// NoiseReader produces random bytes that depend only on the noise, the ID and their position.
type NoiseReader struct {
	Noise Noise
	ID    Digest
	count uint64
}

// Read implements io.Reader.
func (r *NoiseReader) Read(p []byte) (int, error) {
	for i := range p {
		if i%8 == 0 {
			r.count++
		}
		p[i] = byte(r.Noise.Of("rand", r.ID.Num(r.count)) >> (8 * (i % 8)) & 0xff)
	}
	return len(p), nil
}
