package embedded

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// fakeEtcd has the leader a and the followers b and c, whose databases have the same size.
type fakeEtcd struct {
	size, live  int64
	revision    int64
	full        bool
	follows     bool   // the local member is not the leader
	down        string // a member that does not respond
	failing     string // a member that cannot be defragmented
	deposedBy   string // a member after whose defragmentation the leader changes
	steps       []string
	defragments map[string]bool
}

func (f *fakeEtcd) leads() bool                 { return !f.follows }
func (f *fakeEtcd) usage() (int64, int64, bool) { return f.size, f.revision, f.full }

func (f *fakeEtcd) members(context.Context) (members []Info, _ error) {
	for _, name := range []string{"a", "b", "c"} {
		m := Info{Node: name, State: stateMember, Size: f.size}
		switch name {
		case "a":
			m.State = stateLeader
		case f.down:
			m.State = stateSilent
		}
		members = append(members, m)
	}
	return members, nil
}

func (f *fakeEtcd) compact(_ context.Context, m Info, _ int64) error {
	f.steps = append(f.steps, "compact-"+m.Node)
	return nil
}

func (f *fakeEtcd) sizes(_ context.Context, m Info) (total, inUse int64, _ error) {
	if f.defragments[m.Node] {
		return f.live, f.live, nil
	}
	return f.size, f.live, nil
}

func (f *fakeEtcd) defragment(_ context.Context, m Info) error {
	f.steps = append(f.steps, "defrag-"+m.Node)
	if m.Node == f.failing {
		return errors.New("timeout")
	}
	f.defragments[m.Node] = true
	f.follows = m.Node == f.deposedBy
	return nil
}

func (f *fakeEtcd) disarm(context.Context) error {
	f.steps = append(f.steps, "disarm")
	return nil
}

// checker returns a function that advances the time, runs a check, and returns its requests.
func (f *fakeEtcd) checker(t *testing.T) func(time.Duration) string {
	t.Helper()
	f.revision = 7
	now := time.Now()
	r := &reclaimer{store: f, logger: slog.New(slog.DiscardHandler)}
	return func(after time.Duration) string {
		now = now.Add(after)
		f.steps = nil
		f.defragments = map[string]bool{}
		r.check(t.Context(), func() time.Time { return now })
		return strings.Join(f.steps, " ")
	}
}

func TestReclaimSteps(t *testing.T) {
	t.Parallel()
	const all = "compact-b defrag-b compact-c defrag-c compact-a defrag-a"
	for name, c := range map[string]struct {
		store fakeEtcd
		want  string
	}{
		"small":                 {fakeEtcd{size: Quota / 4}, ""},
		"alarm without a cause": {fakeEtcd{size: Quota / 4, full: true}, "disarm"},
		"full":                  {fakeEtcd{size: Quota, live: Quota / 2, full: true}, all + " disarm"},
		"follower":              {fakeEtcd{size: Quota, full: true, follows: true}, ""},
		"full of current keys":  {fakeEtcd{size: Quota, live: Quota, full: true}, all},
		"full, a member down":   {fakeEtcd{size: Quota, full: true, down: "b"}, "compact-c defrag-c compact-a defrag-a disarm"},
		"a member stays busy":   {fakeEtcd{size: Quota, full: true, failing: "b"}, "compact-b defrag-b"},
		"the leader changes":    {fakeEtcd{size: Quota, full: true, deposedBy: "b"}, "compact-b defrag-b compact-c"},
		"large":                 {fakeEtcd{size: Quota / 2}, all},
		"large, a member down":  {fakeEtcd{size: Quota / 2, down: "b"}, ""},
		"large and slow":        {fakeEtcd{size: Quota / 2, live: Quota / 10}, "compact-b compact-c compact-a"},
	} {
		check := c.store.checker(t)
		require.Empty(t, check(0), "%s: a new leader must wait", name)
		require.Equal(t, c.want, check(spaceCheckInterval), name)
	}
}

func TestReclaimHasABoundedCost(t *testing.T) {
	t.Parallel()
	attempts := func(check func(time.Duration) string) (count int) {
		for range time.Hour / spaceCheckInterval {
			if check(spaceCheckInterval) != "" {
				count++
			}
		}
		return count
	}
	failing := &fakeEtcd{size: Quota, full: true, failing: "b"}
	require.InDelta(t, int(time.Hour/maxReclaimPause), attempts(failing.checker(t)), 6)

	filled := &fakeEtcd{size: Quota, live: Quota, full: true}
	check := filled.checker(t)
	require.Equal(t, 1, attempts(check))
	filled.live = 0
	filled.revision++
	require.Contains(t, check(spaceCheckInterval), "disarm")
}
