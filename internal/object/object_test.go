package object_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/object"
)

// memoryObject is an in-memory object.
type memoryObject struct {
	mu      sync.Mutex
	version int
	content []byte
	changed chan struct{}
}

func newMemoryObject() *memoryObject { return &memoryObject{changed: make(chan struct{})} }

func (c *memoryObject) read() (object.Version, []byte) {
	if c.version == 0 {
		return "", nil
	}
	return object.Version(strconv.Itoa(c.version)), c.content
}

func (c *memoryObject) Read(context.Context) (object.Version, []byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	version, content := c.read()
	return version, content, nil
}

func (c *memoryObject) Replace(_ context.Context, old object.Version, content []byte) (object.Version, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if version, _ := c.read(); version != old {
		return "", fmt.Errorf("version %q: %w", version, dcs.ErrConflict)
	}
	c.version++
	c.content = content
	close(c.changed)
	c.changed = make(chan struct{})
	version, _ := c.read()
	return version, nil
}

// waiting is a memoryObject that implements object.Waiter.
type waiting struct{ *memoryObject }

func (w waiting) Wait(ctx context.Context, known object.Version) (object.Version, []byte, error) {
	for {
		w.mu.Lock()
		version, content := w.read()
		changed := w.changed
		w.mu.Unlock()
		if version != known {
			return version, content, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", nil, ctx.Err()
		}
	}
}

// path is one client's connection to the object. It injects the faults that a Store must handle.
type path struct {
	object.Object
	mu           sync.Mutex
	cut          bool
	dropReplies  bool // writes are applied but never answered
	reconfigured chan struct{}
	dropped      chan struct{}  // closed when a reply is dropped
	mishap       dcstest.Mishap // gateway fault to inject into the next write
	done         chan struct{}  // closed when that write has been applied
}

// errGateway is a gateway error as the backends in this module report it.
var errGateway = fmt.Errorf("%w: status 503: upstream connect error", dcs.ErrAmbiguous)

// misdirect applies a gateway fault to a write.
func (p *path) misdirect(ctx context.Context, mishap dcstest.Mishap, done chan struct{}, old object.Version, content []byte) (object.Version, error) {
	apply := func() (object.Version, error) {
		defer close(done)
		return p.Object.Replace(ctx, old, content)
	}
	switch mishap {
	case dcstest.RefusedBefore:
		ctx = context.WithoutCancel(ctx)
		time.AfterFunc(100*time.Millisecond, func() { _, _ = apply() })
		return "", errGateway
	case dcstest.RefusedAfterwards:
		_, _ = apply()
		return "", errGateway
	case dcstest.SentTwice:
		_, _ = apply()
	}
	return p.Object.Replace(ctx, old, content)
}

func (b *backend) Misdirect(name string, mishap dcstest.Mishap) <-chan struct{} {
	done := make(chan struct{})
	b.change(name, func(p *path) { p.mishap, p.done = mishap, done })
	return done
}

// pass blocks until a request or a reply can get through.
func (p *path) pass(ctx context.Context, answer bool) error {
	for {
		p.mu.Lock()
		blocked, reconfigured := p.cut || answer && p.dropReplies, p.reconfigured
		if answer && p.dropReplies && p.dropped != nil {
			close(p.dropped)
			p.dropped = nil
		}
		lost := answer && p.dropReplies
		p.mu.Unlock()
		if !blocked {
			return nil
		}
		if lost { // a dropped reply is never delivered
			<-ctx.Done()
			return ctx.Err()
		}
		select {
		case <-reconfigured:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (p *path) Read(ctx context.Context) (object.Version, []byte, error) {
	if err := p.pass(ctx, false); err != nil {
		return "", nil, err
	}
	return p.Object.Read(ctx)
}

func (p *path) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	if err := p.pass(ctx, false); err != nil {
		return "", fmt.Errorf("%w: %w", dcs.ErrUnavailable, err)
	}
	p.mu.Lock()
	mishap, done := p.mishap, p.done
	p.mishap = ""
	p.mu.Unlock()
	if mishap != "" {
		return p.misdirect(ctx, mishap, done, old, content)
	}
	version, err := p.Object.Replace(ctx, old, content)
	if lost := p.pass(ctx, true); lost != nil {
		return "", fmt.Errorf("%w: %w", dcs.ErrAmbiguous, lost)
	}
	return version, err
}

type waitingPath struct{ *path }

func (p waitingPath) Wait(ctx context.Context, known object.Version) (object.Version, []byte, error) {
	if err := p.pass(ctx, false); err != nil {
		return "", nil, err
	}
	waiter, _ := p.Object.(object.Waiter) // checked in Client
	version, content, err := waiter.Wait(ctx, known)
	if lost := p.pass(ctx, true); lost != nil {
		return "", nil, lost
	}
	return version, content, err
}

// backend holds one object and each client's connection to it.
type backend struct {
	object  object.Object
	mu      sync.Mutex
	paths   map[string]*path
	offsets map[string]time.Duration // wall clock offset of each client
}

func (b *backend) SetDay(name string, ahead time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.offsets == nil {
		b.offsets = map[string]time.Duration{}
	}
	b.offsets[name] = ahead
}

func (b *backend) path(name string) *path {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.paths[name] == nil {
		b.paths[name] = &path{Object: b.object, reconfigured: make(chan struct{})}
	}
	return b.paths[name]
}

func (b *backend) Client(tb testing.TB, name string) (dcs.Store, clock.Clock) {
	tb.Helper()
	b.mu.Lock()
	clk := dcstest.Ahead(clock.New(), b.offsets[name])
	b.mu.Unlock()
	cfg := object.Config{Object: b.path(name), Compress: true, Clock: clk}
	if _, waits := b.object.(object.Waiter); waits {
		cfg.Object = waitingPath{b.path(name)}
	}
	s, err := object.Open(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	return s, clk
}

func (b *backend) True() clock.Clock { return clock.New() }

func (b *backend) change(name string, set func(p *path)) {
	p := b.path(name)
	p.mu.Lock()
	defer p.mu.Unlock()
	set(p)
	close(p.reconfigured)
	p.reconfigured = make(chan struct{})
}

func (b *backend) Partition(name string) { b.change(name, func(p *path) { p.cut = true }) }
func (b *backend) Heal(name string) {
	b.change(name, func(p *path) { p.cut, p.dropReplies = false, false })
}

func (b *backend) DropReplies(name string) <-chan struct{} {
	dropped := make(chan struct{})
	b.change(name, func(p *path) { p.dropReplies, p.dropped = true, dropped })
	return dropped
}

// TestConformance runs the dcs conformance suite against an object with and without change
// notifications.
func TestConformance(t *testing.T) {
	t.Parallel()
	for name, of := range map[string]func() object.Object{
		"polled": func() object.Object { return newMemoryObject() },
		"waited": func() object.Object { return waiting{newMemoryObject()} },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dcstest.Run(t, dcstest.Harness[*backend]{
				New:    func(*testing.T) *backend { return &backend{object: of(), paths: map[string]*path{}} },
				Leaf:   dcstest.Bubble,
				Lock:   contend,
				Traits: dcstest.Traits{Linger: 10 * time.Second},
			})
		})
	}
}

func contend(ctx context.Context, c dcstest.Contender) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: c.Store, Clock: c.Clock, TTL: c.TTL, RenewEvery: c.TTL / 6, Margin: c.TTL / 6})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		_ = locker.Hold(ctx, c.Key, []byte(c.Name), func(ctx context.Context, lease *lock.Lease) error { return c.Work(ctx, lease.Token()) })
	}
	return locker.Close(context.WithoutCancel(ctx))
}
