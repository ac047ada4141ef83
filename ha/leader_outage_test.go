package ha

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// TestOutage verifies that Events.Gate reports the time since the first observation without a
// primary.
func TestOutage(t *testing.T) {
	t.Parallel()
	led := observation{records: record.Cluster{Leader: record.Lock{Holder: "a", Created: 1}}}
	stopping := led
	stopping.records.SwitchoverState.Value = record.SwitchoverStopping
	elsewhere := stopping
	stopping.records.Switchover.Value.Target = quorum.Member{Node: "b", Incarnation: "1"}
	closed := observation{server: pg.Status{Health: pg.HealthAlive, Role: pg.RolePrimary}}
	open := closed
	open.server.GateOpen = true
	away := observation{storeErr: errors.New("away")}

	const never = 9
	tests := []struct {
		name         string
		leads        int // index of the first observation as the leader
		observations []observation
		outage       time.Duration // one second passes after each observation
	}{
		{"another node is the leader", never, []observation{led, led}, 0},
		{"the lock is gone", never, []observation{led, {}, {}}, 2 * time.Second},
		{"an unavailable store changes nothing", never, []observation{led, away, {}, away}, 2 * time.Second},
		{"a switchover to this node", never, []observation{led, stopping, {}}, 2 * time.Second},
		{"a switchover to another node", never, []observation{led, elsewhere}, 0},
		{"rerestart in place", 0, []observation{open, closed, away}, 2 * time.Second},
		{"one failed status query", 0, []observation{open, closed, open}, 0},
		{"after winning an election", 1, []observation{{}, closed, closed}, 3 * time.Second},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			memory, err := OpenMemory(&stateInMemory{LocalState{Incarnation: "1"}})
			require.NoError(t, err)
			clk := clock.NewMock()
			var reported []GateInfo
			l := &leader{env: &env{memory: memory, cfg: NodeConfig{Name: "b", Clock: clk, Logger: slog.New(slog.DiscardHandler)}}}
			l.cfg.Events.Gate = func(info GateInfo) { reported = append(reported, info) }
			for i, v := range test.observations {
				if i >= test.leads {
					l.activeTerm = &activeTerm{Office: Office{Term: 7}}
				}
				l.noteOutage(v)
				clk.Add(time.Second)
			}
			l.activeTerm = &activeTerm{Office: Office{Term: 7}}
			l.reportOpen(t.Context(), 1)
			require.Equal(t, []GateInfo{{Term: 7, Barrier: 1, Outage: test.outage}}, reported)
		})
	}
}
