package dcstest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
)

// outage is how long a Memory is unavailable after KillLeader.
const outage = time.Second

// Memory is an in-process backend with fault injection. It implements all optional interfaces
// except FollowerKiller, DaySetter and Compacter, because it has one server, one clock and no
// history. It is meant for testing suite cases and locks, and runs in a testing/synctest bubble.
type Memory struct {
	*memory.Cluster

	mu    sync.Mutex
	links map[string]*Link // by client name
}

// NewMemory returns a Memory that is closed when the test ends.
func NewMemory(tb testing.TB, cfg memory.Config) *Memory {
	tb.Helper()
	m := &Memory{Cluster: memory.New(cfg), links: map[string]*Link{}}
	tb.Cleanup(m.Cluster.Close)
	return m
}

// MemoryHarness returns a Harness that runs each case on its own Memory in a synctest bubble.
func MemoryHarness(cfg memory.Config) Harness[*Memory] {
	return Harness[*Memory]{
		New: func(t *testing.T) *Memory {
			t.Helper()
			return NewMemory(t, cfg)
		},
		Leaf: Bubble,
	}
}

// Client implements Cluster.
func (m *Memory) Client(_ testing.TB, name string) (dcs.Store, clock.Clock) {
	return Faulty(m.Cluster.Client(name), m.Link(name)), clock.New()
}

// True implements Cluster.
func (m *Memory) True() clock.Clock { return clock.New() }

// Link returns the link shared by all clients with the given name.
func (m *Memory) Link(client string) *Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.links[client] == nil {
		m.links[client] = new(Link)
	}
	return m.links[client]
}

// all calls do for every link.
func (m *Memory) all(do func(*Link)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.links { // the order does not matter, because each call uses only one link
		do(l)
	}
}

// Partition implements Partitioner.
func (m *Memory) Partition(client string) { m.Link(client).Cut() }

// DropReplies implements ReplyDropper.
func (m *Memory) DropReplies(client string) <-chan struct{} { return m.Link(client).DropReplies() }

// Heal implements Partitioner and ReplyDropper.
func (m *Memory) Heal(client string) { m.Link(client).Heal() }

// Pause implements Pauser. Requests sent during the pause are applied when it ends. Sessions
// continue to expire.
func (m *Memory) Pause() error {
	m.all((*Link).Cut)
	return nil
}

// Resume implements Pauser.
func (m *Memory) Resume() error {
	m.all((*Link).Heal)
	return nil
}

// KillLeader implements LeaderKiller. All calls are rejected for a short time.
func (m *Memory) KillLeader(context.Context) error {
	m.all((*Link).Refuse)
	clock.New().AfterFunc(outage, func() { m.all((*Link).Heal) })
	return nil
}

// Restore implements LeaderKiller.
func (m *Memory) Restore(context.Context) error {
	m.all((*Link).Heal)
	return nil
}

// Expire implements SessionExpirer.
func (m *Memory) Expire(_ context.Context, id dcs.SessionID) error {
	if !m.Cluster.Expire(id) {
		return fmt.Errorf("session %s does not exist", id)
	}
	return nil
}

// Misdirect implements Gateway.
func (m *Memory) Misdirect(client string, mishap Mishap) <-chan struct{} {
	return m.Link(client).Misdirect(mishap)
}
