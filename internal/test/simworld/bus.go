package simworld

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"
)

// Identity identifies an operation independently of when it arrives. It orders operations that
// arrive at the same instant.
type Identity struct {
	Host string
	Life int // sequence number of the agent on its host
	Kind string
	Key  string
	Nth  int // index among the operations that one caller submits together

	after time.Duration // duration of a timer; for a timer, Key holds its purpose
	// stack is the caller's stack. It breaks the tie when two goroutines of an agent submit the
	// same operation at the same instant from different places.
	stack [stackDepth]uintptr
}

const stackDepth = 10

// kindTimer is the Kind of arrivals that are timers.
const kindTimer = "timer"

func (id *Identity) id() ID {
	return NewID().Str(id.Host).Num(uint64(id.Life)).Str(id.Kind).Str(id.Key) //nolint:gosec // small, not negative
}

func compareIdentities(a, b *Identity) int {
	return cmp.Or(
		strings.Compare(a.Host, b.Host),
		cmp.Compare(a.Life, b.Life),
		strings.Compare(a.Kind, b.Kind),
		strings.Compare(a.Key, b.Key),
		cmp.Compare(a.Nth, b.Nth),
		cmp.Compare(a.after, b.after),
	)
}

// callers describes a stack by function names and line numbers, because program counters differ
// between builds.
func (w *World) callers(stack *[stackDepth]uintptr) string {
	if text, ok := w.stacks[*stack]; ok {
		return text
	}
	var b strings.Builder
	frames := runtime.CallersFrames(slices.DeleteFunc(slices.Clone(stack[:]), func(pc uintptr) bool { return pc == 0 }))
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		fmt.Fprintf(&b, "%s:%d ", frame.Function, frame.Line)
	}
	w.stacks[*stack] = b.String()
	return w.stacks[*stack]
}

// Arrival is an operation that a goroutine of an agent has submitted to the bus, and that the
// driver has not processed yet.
type Arrival struct {
	Identity
	Enter func(id ID) // called by the driver to schedule the operation

	duplicate bool // see timer.duplicate
}

// Item is an action that the driver performs at a scheduled time.
type Item struct {
	Due time.Duration // world time
	ID  ID
	// Process is set for an action of a process other than an agent. Run is then nil.
	Process Process
	Label   func() string
	Run     func()

	agent *Agent // if set, the item is held while the agent is paused and dropped if it is dead
	late  bool   // already delayed because the agent is starved
	timer *timer // if set, the item is due by the timer's own clock and dropped if the timer was stopped
	quiet bool   // wakes no goroutine and does not change the store
}

// Process is a pending action of a process other than an agent. The action is delayed while its
// host is halted, and dropped if it is no longer possible. It never wakes an agent.
type Process interface {
	Machine() *Host
	Gone() bool   // reports whether the action is no longer possible
	Forget()      // called after the action was dropped or performed
	Happen() bool // performs the action and reports whether it was possible
	String() string
}

// text returns the item's line in the transcript, or "" for none.
func (it *Item) text() string {
	switch {
	case it.Process != nil:
		return it.Process.String()
	case it.timer != nil:
		return it.timer.String()
	case it.Label != nil:
		return it.Label()
	}
	return ""
}

// Arrive submits an operation to the bus. It may be called from any goroutine in the synctest
// bubble, and does not block.
func (w *World) Arrive(a *Arrival) {
	yield()
	runtime.Callers(2, a.stack[:])
	w.Mu.Lock()
	w.inbox = append(w.inbox, a)
	w.Mu.Unlock()
}

// intake schedules the operations that have arrived. The result does not depend on their order of
// arrival.
func (w *World) intake() {
	w.Mu.Lock()
	batch := w.inbox
	w.inbox = w.spare[:0]
	w.Mu.Unlock()
	if len(batch) > 1 {
		slices.SortStableFunc(batch, func(a, b *Arrival) int { return w.compare(&a.Identity, &b.Identity) })
	}
	var id ID
	for i, a := range batch {
		// Identical timers created at the same instant share an ID. Most are stopped before they
		// are due.
		if a.Kind != kindTimer || i == 0 || compareIdentities(&a.Identity, &batch[i-1].Identity) != 0 {
			id = w.Count(a.id())
		} else {
			a.duplicate = a.stack == batch[i-1].stack
		}
		a.Enter(id)
	}
	clear(batch)
	w.spare = batch
}

// compare orders operations by identity, and operations with equal identities by their callers.
func (w *World) compare(a, b *Identity) int {
	if c := compareIdentities(a, b); c != 0 || a.stack == b.stack {
		return c
	}
	return strings.Compare(w.callers(&a.stack), w.callers(&b.stack))
}

// Count derives a distinct ID for each repetition of an operation.
func (w *World) Count(id ID) ID {
	w.counts[id]++
	return id.Num(w.counts[id])
}

// Schedule queues an item for the driver to run when it is due.
func (w *World) Schedule(it *Item) {
	w.queue.Push(it.Due, it)
}

// After schedules an action that belongs to no agent.
func (w *World) After(d time.Duration, id ID, label func() string, run func()) {
	w.Schedule(&Item{Due: w.Now() + max(d, 0), ID: id, Label: label, Run: run})
}

// Quietly is like After, for an action that wakes no goroutine and does not change the store.
func (w *World) Quietly(d time.Duration, id ID, run func()) {
	w.Schedule(&Item{Due: w.Now() + max(d, 0), ID: id, Run: run, quiet: true})
}

// step runs the next item that is due no later than the given time. If there is none, it advances
// the world to that time and returns false.
func (w *World) step(until time.Duration) bool {
	for {
		it := w.next(until)
		if it == nil {
			return false
		}
		w.time = max(w.time, it.Due)
		if w.release(it) {
			return true
		}
	}
}

// next removes and returns the earliest item that is due no later than the given time. If there is
// none, it advances the world to that time and returns nil.
func (w *World) next(until time.Duration) *Item {
	if w.queue.Len() == 0 || w.queue.Next() > until {
		w.time = max(w.time, until)
		w.passTime()
		return nil
	}
	return w.queue.Pop()
}

// release runs one item and waits for the world to settle. It returns false if the item was
// obsolete or had to be postponed.
func (w *World) release(it *Item) bool {
	if it.timer != nil && !w.timerDue(it) {
		return false
	}
	if a := it.agent; a != nil {
		switch {
		case a.dead && it.timer == nil:
			return false
		case a.paused:
			a.held = append(a.held, it)
			return false
		case a.Host.starved > 0 && !it.late && !a.dead:
			it.late = true
			it.Due = w.Now() + w.Durations.Of("starved", it.ID).Between(0, a.Host.starved)
			w.Schedule(it)
			return false
		}
	}
	if p := it.Process; p != nil {
		if p.Gone() {
			p.Forget()
			return false
		}
		if h := p.Machine(); h.Halted {
			h.parked = append(h.parked, it)
			return false
		}
	}
	if it.timer != nil && !it.timer.take() {
		return false
	}
	if it.agent == nil || !it.agent.dead {
		w.record(it)
	}
	// A process never wakes an agent directly. wakeAwaits notifies the agents that wait for its
	// effects.
	if (it.Process != nil || it.quiet) && !w.AgentsChanged && !w.cfg.Careful {
		happened := w.do(it)
		w.follow()
		if it.Process != nil && happened {
			it.Process.Forget()
		}
		return true
	}
	w.passTime()
	w.do(it)
	if it.timer != nil {
		w.fireDuplicates(it)
	}
	w.Settle()
	return true
}

// do runs an item and reports whether it happened.
func (w *World) do(it *Item) bool {
	if it.Process != nil {
		return it.Process.Happen()
	}
	it.Run()
	return true
}

// passTime advances the clock of the synctest bubble to world time. That clock is not advanced
// while only servers are active.
func (w *World) passTime() {
	if wait := w.time - w.base.Since(w.began); wait > 0 {
		time.Sleep(wait)
		w.detectRealTimers()
	}
}

// detectRealTimers detects agents that acted while time was advancing. Only a timer of package time
// can have woken them.
func (w *World) detectRealTimers() {
	if !w.cfg.Careful || w.RealTimerUse != "" || w.draining {
		return
	}
	w.quiesce()
	w.Mu.Lock()
	defer w.Mu.Unlock()
	if len(w.inbox) > 0 {
		a := w.inbox[0]
		by := strings.Fields(w.callers(&a.stack)) // function:line
		own := slices.IndexFunc(by, func(frame string) bool { return !strings.Contains(frame, "/internal/test/simworld.") })
		w.RealTimerUse = fmt.Sprintf("%s, called by %s", strings.TrimSpace(a.Kind+" "+a.Key), by[max(own, 0)])
	}
}

// record adds an item to the trace and the transcript.
func (w *World) record(it *Item) {
	w.Events++
	w.Trace = w.Trace.Num(uint64(w.Now())).Num(uint64(it.ID)) //nolint:gosec // not negative
	if w.cfg.Transcript != nil {
		if text := it.text(); text != "" {
			w.Printf("%s", text)
		}
	}
}

// Settle waits until every goroutine is blocked on the world, schedules the operations that they
// submitted, and reevaluates the awaited conditions.
func (w *World) Settle() {
	w.quiesce()
	w.AgentsChanged = false // agents that were started or stopped have now settled
	w.intake()
	w.collectReports()
	w.deliverChanges()
	w.follow()
}

// follow resumes the goroutines whose awaited condition now holds, schedules the servers' next
// possible actions, and runs the oracles (invariant checks).
func (w *World) follow() {
	w.wakeAwaits()
	for _, f := range w.Background {
		f()
	}
}
