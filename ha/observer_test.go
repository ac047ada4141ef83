package ha

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// statusOnlyServer is a server that supports only Status.
type statusOnlyServer struct {
	PostgresController

	status pg.Status
}

func (s statusOnlyServer) Status(context.Context) (pg.Status, error) { return s.status, nil }

// countedDisk counts calls of Save.
type countedDisk struct {
	stateInMemory

	saves int
	fails error
}

func (d *countedDisk) Save(state LocalState) error {
	d.saves++
	if d.fails != nil {
		return d.fails
	}
	return d.stateInMemory.Save(state)
}

// TestObservingWritesNothing verifies that a node detects a manual promotion and a newer quorum
// record without writing anything, and then saves both in one write.
func TestObservingWritesNothing(t *testing.T) {
	t.Parallel()
	store := memory.New(memory.Config{}).Client("b")
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	a, b := quorum.Member{Node: "a", Incarnation: "1"}, quorum.Member{Node: "b", Incarnation: "1"}
	txn := dcs.Txn{}
	for key, value := range map[string][]byte{
		keys.Initialize():    []byte("7300"),
		keys.Quorum():        stored.Encode(stored.Quorum{Format: 1, Version: 13, Nonce: "q", Mode: quorum.ModeQuorum, Primary: a, Members: []quorum.Member{b}, K: 1}),
		keys.FailoverState(): stored.Encode(stored.FailoverState{Format: 1, ID: 8, Nonce: "e", Phase: stored.PhaseTaken, Winner: a}),
		keys.History():       stored.Encode(stored.History{{ID: 8, Primary: "a", Timeline: 4}}),
	} {
		txn.Then = append(txn.Then, dcs.Op{Key: key, Value: value})
	}
	written, err := store.Commit(t.Context(), txn)
	require.NoError(t, err)

	disk := &countedDisk{stateInMemory: stateInMemory{LocalState{SystemID: "7300", Incarnation: "1", Pledge: 7, SeenTerm: 7, SeenQuorum: 12}}}
	local, err := OpenMemory(disk)
	require.NoError(t, err)
	server := statusOnlyServer{status: pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive, Role: pg.RolePrimary, Timeline: 5}}
	o := &observer{env: &env{keys: keys, memory: local, locker: idleLocker(t), cfg: NodeConfig{
		Name: "b", Store: store, Postgres: server, Reader: stored.NewReader(keys), Clock: clock.New(), Wall: time.Now, Timing: Timing{}.Defaults(),
		Rand: zeros{}, Logger: slog.New(slog.DiscardHandler),
	}}}

	v := o.observe(t.Context(), false)
	require.NoError(t, v.storeErr)
	require.Empty(t, v.staleReason)
	stateUpdate := o.learn(v, false)
	require.ErrorContains(t, stateUpdate.diverged, "on which this node was never the leader")
	require.Zero(t, disk.saves)
	now, err := store.List(t.Context(), keys.Prefix())
	require.NoError(t, err)
	for _, kv := range now {
		require.LessOrEqual(t, kv.Revision, written, kv.Key)
	}

	disk.fails = errors.New("read-only file system")
	require.ErrorContains(t, o.remember(t.Context(), v.records, stateUpdate), "read-only file system")
	require.Equal(t, "1", local.State().Incarnation, "the state must not change if it could not be saved")
	disk.fails, disk.saves = nil, 0
	require.NoError(t, o.remember(t.Context(), v.records, stateUpdate))
	require.Equal(t, 1, disk.saves)
	kept := local.State()
	require.NotEqual(t, "1", kept.Incarnation)
	require.Equal(t, pg.Timeline(5), kept.Strayed)
	require.Equal(t, []uint64{8, 8, 13}, []uint64{kept.Pledge, kept.SeenTerm, kept.SeenQuorum})
	require.NoError(t, o.learn(o.observe(t.Context(), false), false).diverged, "the divergence is reported only once")
}

// idleLocker returns a Locker without a session.
func idleLocker(t *testing.T) *lock.Locker {
	t.Helper()
	locker, err := lock.NewLocker(lock.LockerConfig{Store: memory.New(memory.Config{}).Client("idle")})
	require.NoError(t, err)
	return locker
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

// TestIdleNodeReportsCurrentRecords verifies that a node that relies on its watch for many TTLs
// does not look like a node that has lost the store.
func TestIdleNodeReportsCurrentRecords(t *testing.T) {
	t.Parallel()
	now, timing := clock.NewMock(), Timing{}.Defaults()
	keys, err := record.NewKeys("service", "orders")
	require.NoError(t, err)
	local, err := OpenMemory(&stateInMemory{})
	require.NoError(t, err)
	o := &observer{env: &env{keys: keys, memory: local, locker: idleLocker(t), cfg: NodeConfig{
		Name: "b", Store: memory.New(memory.Config{Clock: now}).Client("b"), Reader: stored.NewReader(keys),
		Postgres: statusOnlyServer{status: pg.Status{Process: pg.ProcessRunning, Health: pg.HealthAlive}},
		Clock:    now, Wall: now.Now, Timing: timing, Rand: zeros{}, Logger: slog.New(slog.DiscardHandler),
	}}}
	require.False(t, o.observe(t.Context(), false).fromCache)

	var unchanged []dcs.KV
	for elapsed := time.Duration(0); elapsed < 3*timing.TTL; elapsed += timing.RenewEvery {
		now.Add(timing.RenewEvery)
		o.idleCache.watched.Store(&watched{kvs: unchanged, news: o.cfg.Reader.News(unchanged), asOf: now.Now()})
		require.True(t, o.observe(t.Context(), true).fromCache)
		require.Equal(t, now.Now(), o.recordsAsOf())
	}
}

func TestLaggingControlFileIsNoManualPromotion(t *testing.T) {
	t.Parallel()
	created := stored.Term{ID: 1, Primary: "a", Timeline: 1}
	promoting := stored.Term{ID: 2, Primary: "b", Timeline: 2, Parent: 1}
	promoted := stored.Term{ID: 2, Primary: "b", Timeline: 2, Parent: 1, SwitchAt: 100}
	resumed := stored.Term{ID: 3, Primary: "b", Timeline: 2}
	replaced := stored.Term{ID: 3, Primary: "a", Timeline: 3, Parent: 2, SwitchAt: 200}
	later := stored.Term{ID: 4, Primary: "a", Timeline: 3, Parent: 2, SwitchAt: 200}
	for name, c := range map[string]struct {
		history     stored.History
		promised    uint64
		controlFile pg.Timeline
		byHand      bool
	}{
		"stopped during its promotion":     {stored.History{created, promoting}, 2, 1, false},
		"resumed its leadership":           {stored.History{created, promoted, resumed}, 3, 1, false},
		"tried to resume its leadership":   {stored.History{created, promoted}, 3, 1, false},
		"was replaced after it resumed":    {stored.History{created, promoted, resumed, later}, 3, 1, false},
		"voted instead of being promoted":  {stored.History{created, promoting}, 3, 1, true},
		"may have been rewound since":      {stored.History{created, promoted, replaced}, 3, 1, true},
		"is on a timeline that nobody led": {stored.History{created, promoted, resumed}, 3, 4, true},
	} {
		server := pg.Status{Process: pg.ProcessStopped}
		local := LocalState{Office: localstate.OfficeMark{Term: 2}, Pledge: c.promised}
		_, why := promotedByHand(server, pg.OnDisk{Timeline: c.controlFile}, c.history, "b", local)
		require.Equal(t, c.byHand, why != "", name)
	}

	history := stored.History{created, promoted, resumed}
	led := LocalState{Office: localstate.OfficeMark{Term: 2}, Pledge: 3}
	require.False(t, controlFileMayLag(pg.OnDisk{Timeline: 1, Clean: true}, history, "b", led), "a shutdown checkpoint updates the file")
	require.False(t, controlFileMayLag(pg.OnDisk{Timeline: 1}, history, "b", LocalState{}), "this data has never led")
}
