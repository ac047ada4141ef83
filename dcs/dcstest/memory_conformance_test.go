package dcstest_test

import (
	"testing"

	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/test/lockertest"
	"github.com/pghad/pghad/internal/test/prove"
)

// memoryMaxTxn is the default of memory.Config.MaxTxn.
const memoryMaxTxn = 128

func TestMemoryConformance(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]memory.Config{
		"default":                {},
		"move recreates the key": {MoveCreates: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := dcstest.MemoryHarness(cfg)
			h.Traits.MaxTxnKeys = memoryMaxTxn
			h.Lock = lockertest.Contend
			dcstest.Run(t, h)
		})
	}
}

func TestMemoryConformanceOutsideABubble(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	h := dcstest.MemoryHarness(memory.Config{})
	h.Leaf = nil
	h.Traits.Linger = dcstest.RealTimeSlack // timers can fire late on a busy host
	dcstest.Run(t, h)
}
