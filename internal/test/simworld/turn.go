package simworld

import (
	"runtime"
	"slices"
	"testing/synctest"
)

// turn is a goroutine of an agent that waits in AwaitTurn.
type turn struct {
	Identity
	resume chan struct{}
}

// AwaitTurn blocks until all other goroutines are blocked. It takes no simulated time and is not an
// event.
//
// One event can wake several goroutines, for example by canceling a context that they share. The Go
// scheduler decides their order, and a preemption changes it. Goroutines that call AwaitTurn
// continue one at a time instead, ordered by kind, key and call stack. The caller must not hold a
// mutex.
func (a *Agent) AwaitTurn(kind, key string) {
	w := a.world
	t := &turn{Host: a.Host.Name, Life: a.Life, Kind: kind, Key: key, resume: make(chan struct{})}
	runtime.Callers(2, t.stack[:])
	w.Mu.Lock()
	if a.dead { // a killed agent cannot affect the run, and the driver may have finished
		w.Mu.Unlock()
		return
	}
	w.turns = append(w.turns, t)
	w.Mu.Unlock()
	<-t.resume
}

// quiesce waits until every goroutine is blocked and none is waiting for its turn.
func (w *World) quiesce() {
	for {
		synctest.Wait()
		t := w.nextTurn()
		if t == nil {
			return
		}
		close(t.resume)
	}
}

// nextTurn removes and returns the first waiting goroutine, or nil if there is none.
func (w *World) nextTurn() *turn {
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if len(w.turns) == 0 {
		return nil
	}
	first := slices.MinFunc(w.turns, func(a, b *turn) int { return w.compare(&a.Identity, &b.Identity) })
	w.turns = slices.DeleteFunc(w.turns, func(t *turn) bool { return t == first })
	return first
}
