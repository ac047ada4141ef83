package daemon

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

type fixedPromiser struct{ gives bool }

func (p fixedPromiser) Promise(context.Context, ha.PromiseRequest) (ha.Promise, error) {
	return ha.Promise{Given: p.gives}, nil
}

func TestHeartbeatWatch(t *testing.T) {
	t.Parallel()
	const ttl, ms = 10 * time.Second, time.Millisecond
	heartbeat := ha.PromiseRequest{Term: 1, For: 1300 * ms}
	repeat := func(gaps ...time.Duration) []time.Duration { return slices.Repeat(gaps, 10) }
	lossy := repeat(250*ms, 900*ms)
	for name, c := range map[string]struct {
		gaps     []time.Duration
		ask      ha.PromiseRequest
		refuses  bool
		nextTerm bool
		warns    bool
	}{
		"steady":                 {gaps: repeat(250 * ms), ask: heartbeat},
		"single retransmissions": {gaps: repeat(250*ms, 460*ms), ask: heartbeat},
		"one interruption":       {gaps: []time.Duration{0, 8 * time.Second, 250 * ms}, ask: heartbeat},
		"rare interruptions":     {gaps: repeat(15 * time.Second), ask: heartbeat},
		"heavy loss":             {gaps: lossy, ask: heartbeat, warns: true},
		"past loss":              {gaps: slices.Concat(lossy, slices.Repeat([]time.Duration{250 * ms}, 120)), ask: heartbeat},
		"a former primary":       {gaps: lossy, ask: heartbeat, nextTerm: true},
		"refused requests":       {gaps: lossy, ask: heartbeat, refuses: true},
		"ended terms":            {gaps: lossy, ask: ha.PromiseRequest{Term: 1, Ended: true}},
		"comparisons":            {gaps: lossy, ask: ha.PromiseRequest{Term: 1, For: 1, Compare: true}},
		"long promises":          {gaps: repeat(6 * time.Second), ask: ha.PromiseRequest{Term: 1, For: ttl}},
	} {
		now := time.Now()
		watch := &heartbeatWatch{ttl: ttl, now: func() time.Time { return now }}
		served := api.HandlerConfig{Promiser: fixedPromiser{!c.refuses}}
		require.NoError(t, watch.observe(&served))
		for _, gap := range c.gaps {
			now = now.Add(gap)
			promise, err := served.Promiser.Promise(t.Context(), c.ask)
			require.NoError(t, err)
			require.Equal(t, !c.refuses, promise.Given, name)
		}
		if c.nextTerm {
			watch.note(ha.PromiseRequest{Term: 2})
		}
		warnings, err := watch.warnings(t.Context())
		require.NoError(t, err)
		require.Equal(t, c.warns, len(warnings) > 0, name)
	}
}
