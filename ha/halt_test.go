package ha

import (
	"context"
	"errors"
	"log/slog"
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// walOnDisk is a stopped primary whose recovery would end at a fixed position.
type walOnDisk struct {
	pg.RecoveryChecker

	end   pg.Position
	err   error
	scans int
}

func (w *walOnDisk) RecoveryEnd(context.Context) (pg.Position, error) {
	w.scans++
	return w.end, w.err
}

// TestHaltCheck verifies that only the agent's own stop of a primary with all of its WAL counts as
// intact.
func TestHaltCheck(t *testing.T) {
	t.Parallel()
	at := func(lsn pg.LSN) pg.Position { return pg.Position{Timeline: 4, LSN: lsn} }
	serving := pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, Timeline: 4, Flushed: 200}
	silent := pg.Status{Process: pg.ProcessRunning, Health: pg.HealthUnknown}
	stopping := pg.Status{Process: pg.ProcessStopping, Health: pg.HealthUnknown}
	stopped := pg.Status{Process: pg.ProcessStopped}
	crashed := pg.Status{Process: pg.ProcessCrashed}
	for name, test := range map[string]struct {
		seen      []pg.Status
		suspended bool
		saved     pg.Position
		wal       walOnDisk
		intact    bool
	}{
		"stopped":                  {seen: []pg.Status{serving, stopping, stopped}, wal: walOnDisk{end: at(300)}, intact: true},
		"stopped while suspended":  {seen: []pg.Status{serving, silent, stopped}, suspended: true, wal: walOnDisk{end: at(200)}, intact: true},
		"stopped while unobserved": {seen: []pg.Status{serving, silent, stopped}, wal: walOnDisk{end: at(300)}},
		"stopped with less WAL":    {seen: []pg.Status{serving, stopped}, wal: walOnDisk{end: at(100)}},
		"unreadable WAL":           {seen: []pg.Status{serving, stopped}, wal: walOnDisk{end: at(300), err: errors.New("I/O error")}},
		"crashed":                  {seen: []pg.Status{serving, crashed}, wal: walOnDisk{end: at(300)}},
		"next agent, same WAL":     {seen: []pg.Status{crashed}, saved: at(300), wal: walOnDisk{end: at(300)}, intact: true},
		"next agent, less WAL":     {seen: []pg.Status{crashed}, saved: at(300), wal: walOnDisk{end: at(250)}},
		"next agent, more WAL":     {seen: []pg.Status{crashed}, saved: at(300), wal: walOnDisk{end: at(400)}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			memory, err := OpenMemory(&stateInMemory{LocalState{Halted: test.saved}})
			require.NoError(t, err)
			cfg := NodeConfig{Clock: clock.New(), Timing: Timing{}.Defaults(), Logger: slog.New(slog.DiscardHandler)}
			check := &haltCheck{env: &env{cfg: cfg, memory: memory, optional: capabilities{recoveryChecker: &test.wal}}}
			for _, server := range test.seen {
				check.note(server, test.suspended)
			}
			for range 2 {
				intact, err := check.isIntact(t.Context(), test.seen[len(test.seen)-1])
				require.NoError(t, err)
				require.Equal(t, test.intact, intact)
			}
			require.Equal(t, test.intact, memory.State().Halted != pg.Position{})
			require.Equal(t, !test.intact && test.saved != pg.Position{}, memory.State().Doubt != "")
			require.LessOrEqual(t, test.wal.scans, 1)
		})
	}
}

// flushedPrimary is a running primary with a fixed flush position.
type flushedPrimary struct {
	PostgresController

	flushed pg.LSN
}

func (p flushedPrimary) Status(context.Context) (pg.Status, error) {
	return pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, Timeline: 4, Flushed: p.flushed}, nil
}

// TestHaltCheckVerifiesEachStop verifies that each stop is compared with its own last position.
func TestHaltCheckVerifiesEachStop(t *testing.T) {
	t.Parallel()
	memory, err := OpenMemory(&stateInMemory{})
	require.NoError(t, err)
	wal := &walOnDisk{end: pg.Position{Timeline: 4, LSN: 300}}
	cfg := NodeConfig{Clock: clock.New(), Timing: Timing{}.Defaults()}
	check := &haltCheck{env: &env{cfg: cfg, memory: memory, optional: capabilities{recoveryChecker: wal}}}
	isIntactAfterStop := func(generation uint64, flushed pg.LSN) bool {
		check.cfg.Postgres = flushedPrimary{flushed: flushed}
		check.sample(t.Context())
		intact, err := check.isIntact(t.Context(), pg.Status{Process: pg.ProcessStopped, Generation: generation})
		require.NoError(t, err)
		return intact
	}
	require.True(t, isIntactAfterStop(1, 300))
	require.False(t, isIntactAfterStop(2, 400))
}

// TestDoubtAfterAHalt follows a primary from the agent's own immediate shutdown through a reboot to its
// next term.
func TestDoubtAfterAHalt(t *testing.T) {
	t.Parallel()
	end := pg.Position{Timeline: 4, LSN: 300}
	for name, test := range map[string]struct {
		standbyHad pg.LSN
		doubtful   bool
	}{
		"the WAL is unchanged":   {},
		"a standby had more WAL": {standbyHad: 400, doubtful: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			crashed := pg.Position{Timeline: 4, LSN: test.standbyHad}
			memory, err := OpenMemory(&stateInMemory{LocalState{Incarnation: "1", Boot: "first", Halted: end, Crashed: crashed}})
			require.NoError(t, err)
			cfg := NodeConfig{Name: "a", Clock: clock.New(), Timing: Timing{}.Defaults(), Logger: slog.New(slog.DiscardHandler)}
			e := &env{cfg: cfg, memory: memory, optional: capabilities{recoveryChecker: &walOnDisk{end: end}}}
			o := &observer{env: e, halt: &haltCheck{env: e}}
			v := observation{server: pg.Status{Process: pg.ProcessCrashed, Boot: "second"}, disk: pg.OnDisk{State: "in production"}}
			v.records.Quorum.Value.Primary = e.self()
			v.records.Quorum.Value.K = 1
			require.NoError(t, o.rememberDoubts(t.Context(), v, true))
			require.Equal(t, test.doubtful, memory.State().Doubt != "", memory.State().Doubt)

			l := &leader{env: e, activeTerm: &activeTerm{Office: Office{Lease: newTestLease(t, 1).lease}}}
			require.NoError(t, l.saveTerm())
			require.Zero(t, memory.State().Halted, "a later crash could otherwise pass for that stop")
		})
	}
}
