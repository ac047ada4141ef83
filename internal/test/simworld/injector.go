package simworld

import (
	"fmt"
	"slices"
)

// Injector injects the incidents of a plan into a world, at their scheduled times and at crash
// points.
type Injector struct {
	Healed bool // no further incidents are injected

	world   *World
	scene   Scene
	waiting []Incident        // incidents waiting for a crash point
	open    map[uint64]func() // undo functions of ongoing incidents
	started uint64
}

// Scene is the target of incidents: a cluster, or arbitrary programs.
type Scene interface {
	// Aim resolves placeholders to node names. It returns false if the incident should be skipped.
	Aim(i Incident) (Incident, bool)
	// Begin starts the incident. It returns a function that ends it, or nil if it could not be
	// started.
	Begin(aimed Incident) (undo func())
	// Disturb and Note record that the incident is ongoing until it is undone.
	Disturb(aimed Incident, undo func()) func()
	Note(i, aimed Incident, undo func()) func()
	// Touch is called when an incident has ended.
	Touch()
}

// NewInjector returns an Injector for a scene.
func NewInjector(w *World, on Scene) *Injector {
	return &Injector{world: w, scene: on, open: map[uint64]func(){}}
}

// Await schedules incidents for their time or their crash point.
func (t *Injector) Await(incidents []Incident) {
	for n, i := range incidents {
		if i.Point != "" {
			t.waiting = append(t.waiting, i)
			continue
		}
		t.world.After(i.At, NewID().Str("incident").Num(uint64(n)), nil, func() { t.Strike(i) })
	}
}

// Strike starts an incident and schedules its end.
func (t *Injector) Strike(i Incident) {
	w := t.world
	if t.Healed {
		return
	}
	aimed, happens := t.scene.Aim(i)
	if !happens {
		return
	}
	undo := t.scene.Begin(aimed)
	w.Settle()
	if undo == nil {
		return
	}
	n := t.register(t.scene.Note(i, aimed, t.scene.Disturb(aimed, undo)))
	w.Printf("--- %s", i)
	if i.For > 0 {
		id := NewID().Str("undo").Num(n)
		w.After(i.For, id, func() string { return "--- end of " + i.String() }, func() { t.undo(n) })
	}
}

// register stores the undo function of an incident and returns its number.
func (t *Injector) register(undo func()) uint64 {
	t.started++
	t.open[t.started] = undo
	return t.started
}

// undo ends an incident, unless it has already ended.
func (t *Injector) undo(n uint64) {
	if undo := t.open[n]; undo != nil {
		delete(t.open, n)
		undo()
		t.scene.Touch()
	}
}

// Heal ends all ongoing incidents.
func (t *Injector) Heal() {
	t.Healed = true
	for n := uint64(1); n <= t.started; n++ {
		t.undo(n)
	}
	t.world.Settle()
}

// Hook starts the incidents that are waiting for a crash point.
func (t *Injector) Hook(a *Agent, point string) {
	for k := range t.waiting {
		i := &t.waiting[k]
		if i.Verb == "" || i.Point != point || (i.Host != "any" && i.Host != a.Host.Name) || t.world.Now() < i.At {
			continue
		}
		if i.Nth--; i.Nth > 0 {
			continue
		}
		strike := *i
		strike.Host, i.Verb = a.Host.Name, ""
		strike.Point = point
		strike.Args = slices.Clone(strike.Args)
		for j, arg := range strike.Args {
			if arg == "self" {
				strike.Args[j] = a.Host.Name
			}
		}
		if strike.Verb == "kill-agent" && strike.Args[0] == a.Host.Name {
			a.Kill() // at exactly this point
			t.restart(a.Host, strike)
			continue
		}
		t.world.Arrive(&Arrival{
			Host: a.Host.Name, Life: a.Life, Kind: "incident", Key: strike.Verb, Nth: k,
			Enter: func(id ID) {
				t.world.After(0, id, func() string { return fmt.Sprintf("--- %s", strike) }, func() { t.Strike(strike) })
			},
		})
	}
}

// restart schedules the restart of an agent that was killed at a crash point.
func (t *Injector) restart(h *Host, i Incident) {
	w := t.world
	w.Arrive(&Arrival{
		Host: h.Name, Kind: "incident", Key: "restart",
		Enter: func(id ID) {
			w.Printf("--- %s (here)", i)
			n := t.register(t.scene.Note(i, i, h.Start))
			if i.For > 0 {
				w.After(i.For, id, func() string { return "--- end of " + i.String() }, func() { t.undo(n) })
			}
		},
	})
}
