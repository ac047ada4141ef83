package admin_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/decide/switchover"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/records"
	"github.com/pghad/pghad/internal/test/storefault"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// fakeCluster holds the records of a healthy cluster: a is the leader in term 8 on timeline 4, and
// b and c stream from it.
type fakeCluster struct {
	records.Cluster
	t       *testing.T
	cluster *memory.Cluster
	admin   dcs.Store
	keys    record.Keys
}

var members = []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}, {Node: "c", Incarnation: "1"}}

func newFakeCluster(t *testing.T) *fakeCluster {
	t.Helper()
	keys, err := record.NewKeys("service", "test")
	require.NoError(t, err)
	cluster := memory.New(memory.Config{Clock: clock.New()})
	t.Cleanup(cluster.Close)
	d := &fakeCluster{t: t, cluster: cluster, admin: cluster.Client("admin"), keys: keys}
	d.Cluster = records.New(t, d.admin, keys)
	return d
}

// operator returns an Operator with its own store connection, into which faults can be injected.
func (d *fakeCluster) operator(name string) (*admin.Operator, *storefault.Store) {
	d.t.Helper()
	store := storefault.New(d.cluster.Client(name))
	o, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: d.keys})
	require.NoError(d.t, err)
	return o, store
}

// writesSwitchover matches the write that requests or cancels a switchover.
func (d *fakeCluster) writesSwitchover(c storefault.Call) bool {
	return c.Takes(d.keys.SwitchoverState())
}

func (d *fakeCluster) writesMaintenance(c storefault.Call) bool { return c.Takes(d.keys.Maintenance()) }

func TestNewOperator(t *testing.T) {
	t.Parallel()
	keys, err := record.NewKeys("service", "test")
	require.NoError(t, err)
	store := memory.New(memory.Config{}).Client("x")
	for want, cfg := range map[string]admin.OperatorConfig{
		"operator: Store is required":                    {Keys: keys},
		"operator: Keys is required; see record.NewKeys": {Store: store},
		"operator: margin 9s + 2 × renew 3s = 15s":       {Store: store, Keys: keys, Timing: timing.Timing{Margin: 9 * time.Second}},
	} {
		_, err := admin.NewOperator(cfg)
		require.ErrorContains(t, err, want)
	}
	o, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: keys})
	require.NoError(t, err)
	require.Equal(t, 35*time.Second, o.SwitchoverBound())
}

func TestSwitchoverIsRefused(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		to     string
		change func(*fakeCluster) map[string]any
		want   string // "" if the switchover is possible
	}{
		{"best candidate", "", nil, ""},
		{"a member", "b", nil, ""},
		{"a member that is behind", "c", nil, ""},
		{"the primary", "a", nil, "switchover refused: a is already the primary"},
		{"unknown node", "x", nil, "switchover refused: x is not a quorum member; only a synchronous standby can take over"},
		{"there is no leader", "", func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Leader(): nil} }, "switchover refused: no node holds the leader lock"},
		{
			"records disagree", "",
			func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Leader(): "c"} },
			"inconsistent records",
		},
		{
			"a record cannot be read", "",
			func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Timeline(): "soon"} },
			"switchover refused: some records are unreadable: record /service/test/timeline: ",
		},
		{
			"another is in progress", "c",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.SwitchoverState(): "preparing", d.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a", Target: members[1]}}
			},
			"switchover refused: another switchover from a to b is in phase preparing",
		},
		{
			"another is requested", "c",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.SwitchoverState(): "scheduled", d.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a"}}
			},
			"switchover refused: another switchover from a to the best candidate is in phase scheduled",
		},
		{
			"previous one has ended", "",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.SwitchoverState(): "failed", d.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a"}}
			}, "",
		},
		{
			"unreadable switchover record", "",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.SwitchoverState(): "done", d.keys.SwitchoverMaster(): "{"}
			},
			"switchover refused: the records of the previous switchover are unreadable: record /service/test/switchover/master: ",
		},
		{
			"maintenance", "",
			func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Maintenance(): "disable"} },
			"switchover refused: maintenance mode is on",
		},
		{
			"nofailover", "b",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.Member("b"): stored.Member{Incarnation: "1", NoFailover: true}}
			},
			"nofailover",
		},
		{
			"below its minimum recovery point", "b",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.Member("b"): stored.Member{Incarnation: "1", Floor: &pg.Position{Timeline: 4, LSN: 1}}}
			},
			"switchover refused: the clone on b is not consistent yet",
		},
		{
			"new incarnation", "b",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.Member("b"): stored.Member{Incarnation: "2"}}
			},
			"agent of b",
		},
		{
			"no agent", "c",
			func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Member("c"): nil} },
			"agent of c",
		},
		{
			"another candidate is available", "",
			func(d *fakeCluster) map[string]any { return map[string]any{d.keys.Member("c"): nil} }, "",
		},
		{
			"it does not stream", "b",
			func(d *fakeCluster) map[string]any { return map[string]any{d.keys.ReplicsInfo(): stored.ReplicsInfo{}} },
			"switchover refused: b is not streaming from a",
		},
		{
			"report from a former primary", "",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.Status(): stored.Status{Term: 7, Leader: "a"}}
			},
			"switchover refused: b is not streaming from a; c is not streaming from a",
		},
		{
			"a lone primary", "",
			func(d *fakeCluster) map[string]any {
				return map[string]any{d.keys.Quorum(): stored.Quorum{Version: 1, Config: quorum.Config{Mode: quorum.ModeQuorum, Primary: members[0]}}}
			},
			"switchover refused: a is the only recorded node, so there is no node to switch over to",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			d := newFakeCluster(t)
			if tt.change != nil {
				d.Put(tt.change(d))
			}
			o, _ := d.operator("operator")
			_, err := o.PreviewSwitchover(t.Context(), admin.SwitchoverRequest{To: tt.to})
			if tt.want == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorIs(t, err, admin.ErrRefused)
			require.ErrorContains(t, err, tt.want)
		})
	}
}

func TestPreviewSwitchover(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	o, _ := d.operator("o")
	preview, err := o.PreviewSwitchover(t.Context(), admin.SwitchoverRequest{})
	require.NoError(t, err)
	require.Equal(t, admin.SwitchoverPreview{From: "a", Term: 8, Timeline: 4, Target: "b", Candidates: []switchover.Candidate{
		{Member: members[1], Streams: true, ReplayLag: 0x100, Priority: 1},
		{Member: members[2], Streams: true, Lag: 0x1000000, ReplayLag: 0x2000000, Priority: 1},
	}}, preview)
	c, ok := admin.CandidateOf(preview, "c")
	require.True(t, ok)
	require.EqualValues(t, 0x1000000, c.Lag)
	_, ok = admin.CandidateOf(preview, "a")
	require.False(t, ok)

	_, err = o.PreviewSwitchover(t.Context(), admin.SwitchoverRequest{From: "b"})
	require.ErrorIs(t, err, admin.ErrRefused)
	require.EqualError(t, err, "switchover refused: the primary is a, not b")
}

func TestSwitchoverKeepsLocalSlots(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	o, _ := d.operator("o")
	status := d.Records().Status.Value
	status.Logical.Slots = []pg.LogicalSlot{{Name: "cdc"}, {Name: "invalid", Invalid: true}, {Name: "synced", Failover: true}}
	d.Put(map[string]any{d.keys.Status(): status})
	_, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
	require.ErrorIs(t, err, admin.ErrRefused)
	preview, err := o.PreviewSwitchover(t.Context(), admin.SwitchoverRequest{AbandonSlots: true})
	require.NoError(t, err)
	require.Equal(t, []string{"cdc"}, preview.LocalSlots)
}

// TestPreviewNamesCopies verifies that the preview lists clones from the primary, but not clones
// from other nodes.
func TestPreviewNamesCopies(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	o, _ := d.operator("o")
	from := func(address string) *record.Progress {
		return &record.Progress{How: "clone", From: address, Done: 1, Total: 4}
	}
	d.Put(map[string]any{
		d.keys.Member("a"): stored.Member{Format: 1, Role: "primary", Incarnation: "1", ConnURL: "postgres://10.0.0.1:5432/postgres"},
		d.keys.Member("d"): stored.Member{Format: 1, Progress: from("10.0.0.1:5432")},
		d.keys.Member("e"): stored.Member{Format: 1, Progress: from("10.0.0.2:5432")},
	})
	preview, err := o.PreviewSwitchover(t.Context(), admin.SwitchoverRequest{To: "b"})
	require.NoError(t, err)
	require.Equal(t, []operation.CutCopy{{Node: "d", Progress: *from("10.0.0.1:5432")}}, preview.Copies)
}

func TestScheduleSwitchover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "c", By: "jo"})
		require.NoError(t, err)
		now := d.Records()
		require.Equal(t, record.SwitchoverScheduled, now.SwitchoverState.Value)
		require.Equal(t, stored.Switchover{
			Format: 1, Hostname: "a", Timeline: 4, Destination: "c", ID: id, By: "jo", At: "2000-01-01T00:00:00Z",
		}, now.Switchover.Value)

		_, err = o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.ErrorIs(t, err, admin.ErrRefused)
		require.Equal(t, id, d.Records().Switchover.Value.ID)
	})
}

func TestScheduleSwitchoverForATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		for _, tt := range []struct {
			req  admin.SwitchoverRequest
			want string
		}{
			{admin.SwitchoverRequest{At: time.Now()}, "switchover refused: 2000-01-01T00:00:00Z is in the past (the current time is 2000-01-01T00:00:00Z)"},
			{admin.SwitchoverRequest{At: time.Now().Add(time.Hour), Tolerance: -1}, "switchover refused: invalid tolerance -1ns: must not be negative"},
			{admin.SwitchoverRequest{Tolerance: 1}, "switchover refused: a tolerance requires a scheduled time"},
			{admin.SwitchoverRequest{At: time.Now().Add(time.Hour), To: "a"}, "switchover refused: a is already the primary"},
		} {
			_, err := o.ScheduleSwitchover(t.Context(), tt.req)
			require.ErrorIs(t, err, admin.ErrRefused)
			require.EqualError(t, err, tt.want)
		}
		require.False(t, d.Records().SwitchoverState.Exists(), "nothing was written")

		at := time.Now().Add(time.Hour).In(time.FixedZone("", 3600))
		id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{From: "a", To: "c", By: "jo", At: at})
		require.NoError(t, err)
		now := d.Records()
		require.Equal(t, record.SwitchoverScheduled, now.SwitchoverState.Value)
		require.Equal(t, stored.Switchover{
			Format: 1, Destination: "c", ID: id, By: "jo", At: "2000-01-01T00:00:00Z",
			Due: time.Date(2000, 1, 1, 1, 0, 0, 0, time.UTC), Tolerance: record.Duration(5 * time.Minute),
		}, now.Switchover.Value)

		_, err = o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.EqualError(t, err,
			"switchover refused: another switchover from the leader at that time to c at 2000-01-01T01:00:00Z is in phase scheduled")
		require.NoError(t, o.CancelSwitchover(t.Context(), id, "jo"))
		require.Equal(t, record.SwitchoverFailed, d.Records().SwitchoverState.Value)
	})
}

// TestScheduleSwitchoverOnce verifies that exactly one of several concurrent requests succeeds.
func TestScheduleSwitchoverOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		var (
			wait    sync.WaitGroup
			mu      sync.Mutex
			granted []string
		)
		for i := range 5 {
			o, store := d.operator(fmt.Sprintf("o%d", i))
			store.SetRule(storefault.SlowReplies(time.Duration(i+1) * 100 * time.Millisecond))
			wait.Go(func() {
				id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{By: fmt.Sprint(i)})
				mu.Lock()
				defer mu.Unlock()
				if err == nil {
					granted = append(granted, id)
				} else if !errors.Is(err, admin.ErrRefused) {
					t.Errorf("operator %d: %v", i, err)
				}
			})
		}
		wait.Wait()
		require.Len(t, granted, 1)
		require.Equal(t, granted[0], d.Records().Switchover.Value.ID)
	})
}

// TestScheduleSwitchoverRechecks verifies that the guards detect a change between the read and the
// write, and that the request is then checked against the new state.
func TestScheduleSwitchoverRechecks(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		change func(*fakeCluster)
		req    admin.SwitchoverRequest
		want   string
	}{
		{"leader", (*fakeCluster).HandOver, admin.SwitchoverRequest{From: "a"}, "switchover refused: the primary is b, not a"},
		{"leader is gone", func(d *fakeCluster) { d.Put(map[string]any{d.keys.Leader(): nil}) }, admin.SwitchoverRequest{}, "switchover refused: no node holds the leader lock"},
		{"maintenance", func(d *fakeCluster) { d.Put(map[string]any{d.keys.Maintenance(): "enable"}) }, admin.SwitchoverRequest{}, "switchover refused: maintenance mode is on"},
		{"scheduled by hand", func(d *fakeCluster) {
			d.Put(map[string]any{d.keys.SwitchoverState(): "scheduled", d.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a", Destination: "c"}})
		}, admin.SwitchoverRequest{}, "switchover refused: another switchover from a to c is in phase scheduled"},
		{"only the previous switchover's record changes", func(d *fakeCluster) {
			d.Put(map[string]any{d.keys.SwitchoverState(): "", d.keys.SwitchoverMaster(): ""})
		}, admin.SwitchoverRequest{}, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				o, store := d.operator("o")
				changed := false
				store.SetRule(func(c storefault.Call) storefault.Fault {
					if d.writesSwitchover(c) && !changed {
						changed = true
						tt.change(d)
					}
					return storefault.Fault{}
				})
				_, err := o.ScheduleSwitchover(t.Context(), tt.req)
				require.True(t, changed)
				if tt.want == "" {
					require.NoError(t, err)
					return
				}
				require.ErrorIs(t, err, admin.ErrRefused)
				require.EqualError(t, err, tt.want)
			})
		})
	}
}

// TestScheduleSwitchoverWithoutReply verifies that a lost reply is resolved if the store recovers.
// Otherwise, the returned ID identifies a write that is applied later.
func TestScheduleSwitchoverWithoutReply(t *testing.T) {
	t.Parallel()
	late := storefault.Fault{Fail: true, Late: time.Minute}
	tests := []struct {
		name    string
		rule    func(*fakeCluster) func(storefault.Call) storefault.Fault
		is      error // nil if the request must succeed
		present bool
	}{
		{"the reply is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, d.writesSwitchover, storefault.Fault{Mute: true})
		}, nil, true},
		{"the write is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, d.writesSwitchover, storefault.Fault{Lost: true})
		}, nil, true},
		{"the write comes late", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, d.writesSwitchover, late)
		}, nil, true},
		{"every write comes late", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(100, d.writesSwitchover, late)
		}, dcs.ErrAmbiguous, true},
		{"every reply is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return func(c storefault.Call) storefault.Fault { return storefault.Fault{Mute: d.writesSwitchover(c)} }
		}, nil, true},
		{"all further requests are lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			gone := false
			return func(c storefault.Call) storefault.Fault {
				gone = gone || d.writesSwitchover(c)
				return storefault.Fault{Lost: gone}
			}
		}, dcs.ErrAmbiguous, false},
		{"applied, but all further replies are lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			gone := false
			return func(c storefault.Call) storefault.Fault {
				gone = gone || d.writesSwitchover(c)
				return storefault.Fault{Mute: gone}
			}
		}, dcs.ErrAmbiguous, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				o, store := d.operator("o")
				store.SetRule(tt.rule(d))
				id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{By: "jo"})
				store.SetRule(nil)
				time.Sleep(2 * time.Minute) // let delayed writes arrive
				now := d.Records()
				require.Equal(t, tt.present, now.SwitchoverState.Value == record.SwitchoverScheduled)
				require.ErrorIs(t, err, tt.is)
				require.NotEmpty(t, id, "the ID must be returned even if the outcome is unknown")
				require.True(t, !tt.present || id == now.Switchover.Value.ID)
			})
		})
	}
}

// TestScheduleSwitchoverOverwritten verifies that the outcome is unknown if the reply is lost and
// another client has since overwritten the record.
func TestScheduleSwitchoverOverwritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, store := d.operator("o")
		sent := 0
		store.SetRule(func(c storefault.Call) storefault.Fault {
			if !d.writesSwitchover(c) {
				return storefault.Fault{}
			}
			if sent++; sent == 1 {
				return storefault.Fault{Mute: true}
			}
			d.Put(map[string]any{d.keys.SwitchoverState(): "done", d.keys.SwitchoverMaster(): stored.Switchover{ID: "other"}})
			return storefault.Fault{}
		})
		_, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.ErrorIs(t, err, dcs.ErrAmbiguous)
		require.ErrorContains(t, err, "another client has changed the records since")
	})
}

func TestOperatorWithoutStore(t *testing.T) {
	t.Parallel()
	d := newFakeCluster(t)
	o, store := d.operator("o")
	require.NoError(t, store.Close())
	calls := map[string]func() error{
		"schedule": func() error {
			_, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
			return err
		},
		"await": func() error { _, err := o.AwaitSwitchover(t.Context(), "x", nil); return err },
		"cancel": func() error {
			return o.CancelSwitchover(t.Context(), "x", "")
		},
		"enable":  func() error { return o.EnableMaintenance(t.Context(), "") },
		"disable": func() error { return o.DisableMaintenance(t.Context()) },
		"force":   func() error { return o.ForceMaintenanceOff(t.Context()) },
		"show":    func() error { _, err := o.Maintenance(t.Context()); return err },
		"wait":    func() error { _, err := o.AwaitMaintenance(t.Context(), true, nil); return err },
	}
	for name, call := range calls {
		err := call()
		require.ErrorIs(t, err, dcs.ErrClosed, name)
		require.NotErrorIs(t, err, dcs.ErrAmbiguous, name)
	}
}

func TestCancelSwitchover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		err := o.CancelSwitchover(t.Context(), "", "")
		require.ErrorIs(t, err, admin.ErrRefused)
		require.EqualError(t, err, "cancellation refused: no matching switchover is scheduled or in progress")

		id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "b"})
		require.NoError(t, err)
		require.ErrorIs(t, o.CancelSwitchover(t.Context(), "another", ""), admin.ErrRefused)
		require.NoError(t, o.CancelSwitchover(t.Context(), id, "jo"))
		now := d.Records()
		require.Equal(t, record.SwitchoverFailed, now.SwitchoverState.Value)
		require.Equal(t, id, now.Switchover.Value.ID)
		require.Regexp(t, `^canceled before it started, by jo \([0-9a-f]{8}\)$`, now.Switchover.Value.Reason)

		_, err = o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.NoError(t, err)
		require.NoError(t, o.CancelSwitchover(t.Context(), "", ""), "an empty ID must cancel the current switchover")

		id, err = o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.NoError(t, err)
		d.Advance(record.SwitchoverPreparing, "")
		err = o.CancelSwitchover(t.Context(), id, "")
		require.ErrorIs(t, err, admin.ErrRefused)
		require.EqualError(t, err, "cancellation refused: the switchover from a to b is already in phase preparing; only the primary can end it")
	})
}

// TestCancelSwitchoverRace verifies a cancellation that races with the primary starting the
// switchover, with and without a reply.
func TestCancelSwitchoverRace(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		started bool
		fault   storefault.Fault
		refused bool
	}{
		{name: "started", started: true, refused: true},
		{name: "started, and the write is lost", started: true, fault: storefault.Fault{Lost: true}, refused: true},
		{name: "the write lost", fault: storefault.Fault{Lost: true}},
		{name: "the write late", fault: storefault.Fault{Fail: true, Late: time.Minute}},
		{name: "the reply lost", fault: storefault.Fault{Mute: true}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				o, store := d.operator("o")
				id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "b"})
				require.NoError(t, err)
				begun := false
				store.SetRule(func(c storefault.Call) storefault.Fault {
					if !d.writesSwitchover(c) || begun {
						return storefault.Fault{}
					}
					begun = true
					if tt.started {
						d.Advance(record.SwitchoverPreparing, "")
					}
					return tt.fault
				})
				err = o.CancelSwitchover(t.Context(), id, "")
				time.Sleep(2 * time.Minute)
				if tt.refused {
					require.ErrorIs(t, err, admin.ErrRefused)
					require.Equal(t, record.SwitchoverPreparing, d.Records().SwitchoverState.Value)
				} else {
					require.NoError(t, err)
					require.Equal(t, record.SwitchoverFailed, d.Records().SwitchoverState.Value)
				}
			})
		})
	}
}

// awaitResult is the result of running AwaitSwitchover in the background.
type awaitResult struct {
	result   admin.SwitchoverResult
	err      error
	reported []admin.SwitchoverProgress
}

func await(ctx context.Context, o *admin.Operator, id string) <-chan awaitResult {
	ended := make(chan awaitResult, 1)
	go func() {
		var a awaitResult
		a.result, a.err = o.AwaitSwitchover(ctx, id, func(p admin.SwitchoverProgress) { a.reported = append(a.reported, p) })
		ended <- a
	}()
	return ended
}

func TestAwaitSwitchover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{To: "b"})
		require.NoError(t, err)
		ended := await(t.Context(), o, id)
		for _, step := range []func(){
			func() {},
			func() { d.Advance(record.SwitchoverPreparing, "b is far behind") },
			func() { d.Advance(record.SwitchoverStopping, "") },
			func() {
				d.Advance(record.SwitchoverCommitted, "")
				d.Put(map[string]any{d.keys.Leader(): nil})
			},
			d.HandOver,
			func() { d.Advance(record.SwitchoverDone, "") },
		} {
			synctest.Wait()
			require.Empty(t, ended, "AwaitSwitchover returned early")
			step()
		}
		got := <-ended
		require.NoError(t, got.err)
		require.Equal(t, admin.SwitchoverResult{
			Phase: record.SwitchoverDone, From: "a", Target: "b", Leader: "b", Term: 9, Timeline: 5,
		}, got.result)
		require.True(t, got.result.Done())
		require.False(t, got.result.RolledBack())
		require.Equal(t, []admin.SwitchoverProgress{
			{Phase: record.SwitchoverScheduled, From: "a", Leader: "a"},
			{Phase: record.SwitchoverPreparing, From: "a", Target: "b", Leader: "a", Reason: "b is far behind"},
			{Phase: record.SwitchoverStopping, From: "a", Target: "b", Leader: "a"},
			{Phase: record.SwitchoverCommitted, From: "a", Target: "b"},
			{Phase: record.SwitchoverCommitted, From: "a", Target: "b", Leader: "b"},
			{Phase: record.SwitchoverDone, From: "a", Target: "b", Leader: "b"},
		}, got.reported)
	})
}

func TestAwaitSwitchoverThatFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.NoError(t, err)
		d.Advance(record.SwitchoverFailed, "not ready in 10s")
		got := <-await(t.Context(), o, id)
		require.NoError(t, got.err)
		require.True(t, got.result.RolledBack())
		require.Equal(t, "not ready in 10s", got.result.Reason)

		d.HandOver() // by an election
		got = <-await(t.Context(), o, id)
		require.NoError(t, got.err)
		require.False(t, got.result.RolledBack())
		require.Equal(t, "b", got.result.Leader)

		d.Put(map[string]any{d.keys.SwitchoverState(): "scheduled", d.keys.SwitchoverMaster(): stored.Switchover{ID: "other"}})
		got = <-await(t.Context(), o, id)
		require.ErrorIs(t, got.err, admin.ErrOvertaken)
	})
}

// TestAwaitSwitchoverTimeout verifies that a timeout returns the last observed state, and that a
// store outage is reported as progress.
func TestAwaitSwitchoverTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		store := &unreadable{Store: d.cluster.Client("o")}
		o, err := admin.NewOperator(admin.OperatorConfig{Store: store, Keys: d.keys})
		require.NoError(t, err)
		id, err := o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{})
		require.NoError(t, err)
		d.Advance(record.SwitchoverPreparing, "")
		impatient := errors.New("test timeout")
		ctx, cancel := context.WithTimeoutCause(t.Context(), 20*time.Second, impatient)
		defer cancel()
		ended := await(ctx, o, id)
		synctest.Wait()
		store.set(true)
		time.Sleep(5 * time.Second)
		store.set(false)
		got := <-ended
		require.ErrorIs(t, got.err, impatient)
		require.Equal(t, record.SwitchoverPreparing, got.result.Phase)
		require.Len(t, got.reported, 3)
		require.Contains(t, got.reported[1].StoreErr, "store unavailable")
		require.Equal(t, record.SwitchoverPreparing, got.reported[1].Phase, "the phase must come from the last successful read")
		require.Equal(t, got.reported[0], got.reported[2])
	})
}

// unreadable is a store whose List can be made to fail.
type unreadable struct {
	dcs.Store
	mu    sync.Mutex
	isSet bool
}

func (u *unreadable) set(to bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.isSet = to
}

func (u *unreadable) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.isSet {
		return nil, dcs.ErrUnavailable
	}
	return u.Store.List(ctx, prefix)
}

func TestMaintenance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		const began = "2000-01-01T00:00:00Z"
		is := func(mode record.MaintenanceMode, since, primary string) {
			t.Helper()
			m := d.Records().Maintenance
			require.Equal(t, []string{string(mode), since, primary}, []string{string(m.Mode.Value), m.Since.Value, m.Master.Value})
		}
		require.NoError(t, o.DisableMaintenance(t.Context()), "disabling must succeed when already off")
		require.False(t, d.Records().Maintenance.Mode.Exists(), "nothing to write")

		require.NoError(t, o.EnableMaintenance(t.Context(), "jo"))
		is(record.MaintenanceOn, began, "a")
		revision := d.Records().Maintenance.Mode.Revision
		time.Sleep(time.Hour)
		require.NoError(t, o.EnableMaintenance(t.Context(), "jo"))
		is(record.MaintenanceOn, began, "a")
		require.Equal(t, revision, d.Records().Maintenance.Mode.Revision, "nothing was written")

		require.NoError(t, o.DisableMaintenance(t.Context()))
		is(record.MaintenanceLeaving, began, "a")
		require.NoError(t, o.DisableMaintenance(t.Context()))
		d.HandOver() // a manual promotion
		require.NoError(t, o.EnableMaintenance(t.Context(), "jo"))
		is(record.MaintenanceOn, began, "a")

		err := o.ForceMaintenanceOff(t.Context())
		require.ErrorIs(t, err, admin.ErrRefused)
		require.EqualError(t, err, "force refused: the agent on a is running and can confirm the end of maintenance; to force it, stop the agent and PostgreSQL there first")
		d.Put(map[string]any{d.keys.Member("a"): nil})
		err = o.ForceMaintenanceOff(t.Context())
		require.EqualError(t, err, "force refused: PostgreSQL on a is running; stop it first")
		d.Put(map[string]any{d.keys.Alive("a"): nil})
		require.NoError(t, o.ForceMaintenanceOff(t.Context()))
		is(record.MaintenanceOff, "", "")
		require.True(t, d.Records().Maintenance.Mode.Exists(), "a record is emptied, not deleted")
		require.NoError(t, o.ForceMaintenanceOff(t.Context()))

		require.NoError(t, o.EnableMaintenance(t.Context(), "jo"))
		is(record.MaintenanceOn, "2000-01-01T01:00:05Z", "b") // after the wait for c, which does not follow b
	})
}

// TestMaintenanceByHand verifies that the missing records are added if only `maintenance` was
// written manually.
func TestMaintenanceByHand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		d.Put(map[string]any{d.keys.Maintenance(): "enable"})
		require.NoError(t, o.EnableMaintenance(t.Context(), ""))
		m := d.Records().Maintenance
		require.Equal(t, "a", m.Master.Value)
		require.NotZero(t, m.Time())

		d.Put(map[string]any{d.keys.MaintenanceMaster(): ""})
		require.NoError(t, o.DisableMaintenance(t.Context()))
		require.Equal(t, "a", d.Records().Maintenance.Master.Value, "some node must be named to confirm")
	})
}

func TestMaintenanceRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		d.Put(map[string]any{
			d.keys.Leader():           nil,
			d.keys.SwitchoverState():  "committed",
			d.keys.SwitchoverMaster(): stored.Switchover{Hostname: "a", Target: members[1], Next: 9},
			d.keys.FailoverState():    stored.FailoverState{ID: 9, Phase: stored.PhaseWon, Winner: members[1]},
		})
		err := o.EnableMaintenance(t.Context(), "")
		require.ErrorIs(t, err, admin.ErrRefused)
		require.EqualError(t, err, "maintenance refused: a switchover from a to b is about to complete; try again afterward")
		d.Put(map[string]any{d.keys.FailoverState(): stored.FailoverState{ID: 10, Phase: stored.PhaseFencing}})
		require.NoError(t, o.EnableMaintenance(t.Context(), ""), "the switchover was superseded by an election")

		empty, err := record.NewKeys("service", "empty")
		require.NoError(t, err)
		o, err = admin.NewOperator(admin.OperatorConfig{Store: d.admin, Keys: empty})
		require.NoError(t, err)
		err = o.EnableMaintenance(t.Context(), "")
		require.ErrorIs(t, err, admin.ErrRefused)
		require.EqualError(t, err, "maintenance refused: the store has no recorded primary; check that the cluster exists")
	})
}

// TestMaintenanceWithoutReply verifies that a lost reply is resolved, and that a delayed duplicate
// write is never applied.
func TestMaintenanceWithoutReply(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		rule func(*fakeCluster) func(storefault.Call) storefault.Fault
		is   error
		mode record.MaintenanceMode // the final mode
	}{
		{"the reply is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, d.writesMaintenance, storefault.Fault{Mute: true})
		}, nil, record.MaintenanceOn},
		{"the write is lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, d.writesMaintenance, storefault.Fault{Lost: true})
		}, nil, record.MaintenanceOn},
		{"the write is late", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(1, d.writesMaintenance, storefault.Fault{Fail: true, Late: time.Minute})
		}, nil, record.MaintenanceOn},
		{"all writes are lost", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(100, d.writesMaintenance, storefault.Fault{Lost: true})
		}, dcs.ErrAmbiguous, record.MaintenanceOff},
		{"all writes are late", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return storefault.First(100, d.writesMaintenance, storefault.Fault{Fail: true, Late: time.Minute})
		}, dcs.ErrAmbiguous, record.MaintenanceOn},
		{"the quorum changes meanwhile", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			changes := 0
			return func(c storefault.Call) storefault.Fault {
				if d.writesMaintenance(c) && changes < 3 {
					changes++
					d.Put(map[string]any{d.keys.Quorum(): d.Records().Quorum.Value})
				}
				return storefault.Fault{}
			}
		}, nil, record.MaintenanceOn},
		{"the quorum keeps changing", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return func(c storefault.Call) storefault.Fault {
				if d.writesMaintenance(c) {
					d.Put(map[string]any{d.keys.Quorum(): d.Records().Quorum.Value})
				}
				return storefault.Fault{}
			}
		}, dcs.ErrConflict, record.MaintenanceOff},
		{"the quorum record is deleted", func(d *fakeCluster) func(storefault.Call) storefault.Fault {
			return func(c storefault.Call) storefault.Fault {
				if d.writesMaintenance(c) {
					d.Put(map[string]any{d.keys.Quorum(): nil})
					return storefault.Fault{Lost: true}
				}
				return storefault.Fault{}
			}
		}, dcs.ErrAmbiguous, record.MaintenanceOff},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				o, store := d.operator("o")
				store.SetRule(tt.rule(d))
				err := o.EnableMaintenance(t.Context(), "jo")
				store.SetRule(nil)
				if tt.is == nil {
					require.NoError(t, err)
					require.NoError(t, o.DisableMaintenance(t.Context()))
				} else {
					require.ErrorIs(t, err, tt.is)
				}
				time.Sleep(2 * time.Minute)
				want := tt.mode
				if tt.is == nil {
					want = record.MaintenanceLeaving // a delayed write must not have enabled it again
				}
				require.Equal(t, want, d.Records().Maintenance.Mode.Value)
			})
		})
	}
}

func TestMaintenanceInterrupted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, store := d.operator("o")
		store.SetRule(func(c storefault.Call) storefault.Fault { return storefault.Fault{Lost: d.writesMaintenance(c)} })
		ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond) // expires in the pause before the second attempt
		defer cancel()
		require.ErrorIs(t, o.EnableMaintenance(ctx, ""), dcs.ErrAmbiguous)
		cancel()
		err := o.EnableMaintenance(ctx, "")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, dcs.ErrAmbiguous)
	})
}

func TestAwaitMaintenance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newFakeCluster(t)
		o, _ := d.operator("o")
		say := func(node string, keeps bool) {
			d.Put(map[string]any{d.keys.Member(node): stored.Member{Incarnation: "1", Maintenance: keeps, Why: "says " + node}})
		}
		d.Put(map[string]any{d.keys.Member("c"): nil, d.keys.Member("x"): stored.Member{}})
		require.NoError(t, o.EnableMaintenance(t.Context(), ""))

		var reported [][]string
		ended := make(chan error, 1)
		go func() {
			_, err := o.AwaitMaintenance(t.Context(), true, func(s admin.MaintenanceState) { reported = append(reported, s.Waiting()) })
			ended <- err
		}()
		for _, node := range []string{"a", "x", "b"} {
			synctest.Wait()
			require.Empty(t, ended)
			say(node, true)
		}
		require.NoError(t, <-ended)
		require.Equal(t, [][]string{{"a", "b", "x"}, {"b", "x"}, {"b"}, {}}, reported)
		state, err := o.Maintenance(t.Context())
		require.NoError(t, err)
		require.True(t, state.On())
		require.Equal(t, []string{"c"}, state.Absent())
		require.Equal(t, admin.MaintenanceNode{Name: "b", Present: true, Keeps: true, Why: "says b"}, state.Nodes[1])

		_, err = o.AwaitMaintenance(t.Context(), false, nil)
		require.ErrorIs(t, err, admin.ErrOvertaken, "maintenance mode is on")
		require.NoError(t, o.DisableMaintenance(t.Context()))
		_, err = o.AwaitMaintenance(t.Context(), true, nil)
		require.ErrorIs(t, err, admin.ErrOvertaken, "maintenance mode is ending")

		go func() {
			_, err := o.AwaitMaintenance(t.Context(), false, nil)
			ended <- err
		}()
		for _, node := range []string{"a", "b", "x"} {
			synctest.Wait()
			require.Empty(t, ended)
			say(node, false)
		}
		synctest.Wait()
		require.Empty(t, ended, "the primary has not confirmed yet")
		d.Put(map[string]any{d.keys.Maintenance(): "", d.keys.MaintenanceTS(): "", d.keys.MaintenanceMaster(): ""})
		require.NoError(t, <-ended)

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		require.NoError(t, o.EnableMaintenance(ctx, ""))
		state, err = o.AwaitMaintenance(ctx, true, nil)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, []string{"a", "b", "x"}, state.Waiting())
	})
}

// TestSwitchoverAgainstMaintenance verifies that, with concurrent requests, a switchover is never
// stored after maintenance mode was turned on.
func TestSwitchoverAgainstMaintenance(t *testing.T) {
	t.Parallel()
	for _, ms := range []int{0, 50, 150, 250, 350, 450, 550, 650} {
		delay := time.Duration(ms) * time.Millisecond
		t.Run(delay.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				d := newFakeCluster(t)
				o, store := d.operator("o")
				store.SetRule(storefault.SlowReplies(100 * time.Millisecond))
				other, _ := d.operator("p")
				var wait sync.WaitGroup
				var scheduled error
				wait.Go(func() { _, scheduled = o.ScheduleSwitchover(t.Context(), admin.SwitchoverRequest{}) })
				wait.Go(func() {
					time.Sleep(delay)
					require.NoError(t, other.EnableMaintenance(t.Context(), ""))
				})
				wait.Wait()
				now := d.Records()
				require.True(t, now.Maintenance.On())
				if scheduled != nil {
					require.ErrorIs(t, scheduled, admin.ErrRefused)
					require.False(t, now.SwitchoverState.Value.Open())
				} else {
					require.Less(t, now.SwitchoverState.Revision, now.Maintenance.Mode.Revision)
				}
			})
		})
	}
}
