package simworld

import (
	"runtime"
	"sync/atomic"
)

// perturbation is the state of the random sequence that yield uses, or zero if Perturb is not in
// effect.
var perturbation atomic.Uint64

// Perturb varies the order of goroutines that are runnable at the same time, in all worlds of this
// process, until the returned function is called. The seed selects the variation.
//
// The Go runtime reorders such goroutines only when it preempts one of them, which is rare unless
// the host is busy. A test can use Perturb to show that a run does not depend on their order.
func Perturb(seed uint64) (stop func()) {
	perturbation.Store(uint64(NewDigest().Num(seed)) | 1)
	return func() { perturbation.Store(0) }
}

// yield may let other goroutines run first if Perturb is in effect. It is called where a goroutine
// of an agent enters the world or returns from it. The caller must not hold World.Mu.
func yield() {
	state := perturbation.Load()
	if state == 0 {
		return
	}
	next := uint64(NewDigest().Num(state)) | 1
	perturbation.CompareAndSwap(state, next)
	// Yielding several times lets a whole chain of wakeups overtake the caller.
	for range [...]int{0, 0, 1, 4}[next>>32%4] {
		runtime.Gosched()
	}
}
