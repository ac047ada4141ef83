package memory_test

import (
	"testing"

	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/test/lockertest"
	"github.com/pghad/pghad/internal/test/prove"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	for name, cfg := range map[string]memory.Config{
		"default":                {},
		"move recreates the key": {MoveCreates: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := dcstest.MemoryHarness(cfg)
			h.Traits.MaxTxnKeys = memory.DefaultMaxTxn
			h.Lock = lockertest.Contend
			dcstest.Run(t, h)
		})
	}
}

func TestConformanceOutsideABubble(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	h := dcstest.MemoryHarness(memory.Config{})
	h.Leaf = nil
	h.Traits.Linger = dcstest.RealTimeSlack // timers can fire late on a busy host
	dcstest.Run(t, h)
}
