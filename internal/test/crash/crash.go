// Package crash interrupts a procedure at each of its side effects in turn, as if its process had been
// killed there.
package crash

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/test/prove"
)

// Schedule decides where the attempts of one trial crash. Only one goroutine may use it.
type Schedule struct {
	// Observe, if set, is called at each point before the crash, if any.
	Observe func(point string)

	t       *testing.T
	pending []int // for each crash to come, the number of points up to it
	armed   bool  // an attempt is running and has not crashed
}

var errCrash = errors.New("crash")

// Everywhere runs a trial for each point that the trial passes in Attempt. In exhaustive mode, it also
// combines each crash with a second one at a sample of the later points. Trials run on a fake clock.
func Everywhere(t *testing.T, trial func(*testing.T, *Schedule)) {
	t.Helper()
	// reaches runs one trial, and reports whether all of its crashes took place.
	reaches := func(name string, points ...int) bool {
		s := &Schedule{pending: points}
		passed := t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s.t = t
				trial(t, s)
			})
		})
		if !passed {
			t.FailNow()
		}
		return len(s.pending) == 0
	}
	const stride = 20
	first := 1
	for ; reaches(strconv.Itoa(first), first); first++ {
		second := 1 + first%stride // Neighboring crashes lead to similar recoveries, so they share the points.
		for prove.Exhaustive() && reaches(strconv.Itoa(first)+"+"+strconv.Itoa(second), first, second) {
			second += stride
		}
	}
	if first == 1 {
		t.Fatal("the trial has no point at which it could crash")
	}
}

// Attempt runs a procedure, and reports whether it has crashed. The deferred calls of a crashed
// procedure still run, so they must not have lasting effects.
func (s *Schedule) Attempt(procedure func()) (crashed bool) {
	s.armed = true
	defer func() {
		crashed = !s.armed
		s.armed = false
		if crashed {
			_ = recover() // It is errCrash.
		}
	}()
	procedure()
	return false
}

// Point marks a place at which a procedure can crash. Outside Attempt, it does nothing.
func (s *Schedule) Point(name string) {
	if !s.armed {
		return
	}
	if s.Observe != nil {
		s.Observe(name)
	}
	if len(s.pending) == 0 {
		return
	}
	s.pending[0]--
	if s.pending[0] == 0 {
		s.t.Log("crash", name)
		s.pending = s.pending[1:]
		s.armed = false
		panic(errCrash)
	}
}

// Effects returns hooks that put a Point before and after each effect.
func (s *Schedule) Effects() host.Effects {
	return host.Effects{
		Before: func(name string) { s.Point("before " + name) },
		After:  func(name string) { s.Point("after " + name) },
	}
}
