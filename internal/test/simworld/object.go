package simworld

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/internal/object"
	"github.com/pghad/pghad/internal/timectx"
)

// authority is the store state that all clients of a world share.
type authority interface {
	Expire(id dcs.SessionID) bool
	Snapshot() memory.Snapshot
	Restore(s memory.Snapshot)
	Close()
}

// cell is the object of a single-object store. Each client runs its own internal/object store on top of
// the object, and sessions expire according to the clients' clocks.
type cell struct {
	world *World

	mu      sync.Mutex
	version uint64
	content []byte
	entries map[string]entry // content, decoded once per write
	reader  *object.Store    // used by oracles and operators
}

// newCell creates the object, and a client that is always connected and has no latency. That
// client's clock is stopped, so it never expires a session.
func newCell(w *World) (*cell, error) {
	c := &cell{world: w}
	var err error
	c.reader, err = object.Open(object.Config{Object: c, Clock: clock.NewMock(), Random: w.random("oracle")})
	return c, err
}

// random returns a generator whose numbers are the same in every run.
func (w *World) random(name string) func() uint64 {
	r := &NoiseReader{Noise: w.jitter, ID: NewID().Str("object").Str(name)}
	var mu sync.Mutex
	return func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		var b [8]byte
		_, _ = io.ReadFull(r, b[:]) // never fails
		n := uint64(0)
		for i, c := range b {
			n |= uint64(c) << (8 * i)
		}
		return n
	}
}

func versionOf(n uint64) object.Version {
	if n == 0 {
		return ""
	}
	return object.Version(strconv.FormatUint(n, 10))
}

// Read implements object.Object.
func (c *cell) Read(context.Context) (object.Version, []byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return versionOf(c.version), c.content, nil
}

// Replace implements object.Object.
func (c *cell) Replace(_ context.Context, old object.Version, content []byte) (object.Version, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if versionOf(c.version) != old {
		return "", fmt.Errorf("current version is %d: %w", c.version, dcs.ErrConflict)
	}
	before, now := c.entries, entriesOf(content)
	c.version++
	c.content, c.entries = content, now
	for key, e := range now {
		if before[key].Revision != e.Revision {
			c.world.changed = append(c.world.changed, key)
		}
	}
	for key := range before {
		if _, there := now[key]; !there {
			c.world.changed = append(c.world.changed, key)
		}
	}
	return versionOf(c.version), nil
}

// entry is a key in the object.
type entry struct {
	Value    []byte `json:"value"`
	Revision uint64 `json:"revision"`
}

// entriesOf decodes the keys in the object's content.
func entriesOf(content []byte) map[string]entry {
	var state struct {
		Keys map[string]entry `json:"keys"`
	}
	_ = json.Unmarshal(content, &state) // fails only for empty content
	return state.Keys
}

// Expire implements authority. An operator cannot expire a session of a single-object store.
func (c *cell) Expire(dcs.SessionID) bool { return false }

// Snapshot implements authority.
func (c *cell) Snapshot() memory.Snapshot { return memory.Snapshot{} }

// Restore implements authority. Plans never restore a single-object store.
func (c *cell) Restore(memory.Snapshot) {}

// Close implements authority.
func (c *cell) Close() { _ = c.reader.Close() }

// objectStore is an agent's store when Config.Object is set.
type objectStore struct {
	*object.Store
	cell  *cell
	store *store // connection to the object

	mu       sync.Mutex
	inFlight []dcs.Txn // submitted and not yet applied
}

func (a *Agent) objectStore(c *cell, clk clock.Clock) *objectStore {
	s := &objectStore{cell: c, store: &store{agent: a}}
	draw := a.world.random(a.Name)
	random := func() uint64 {
		a.AwaitTurn("object random", "") // the store's goroutines and its callers share the generator
		return draw()
	}
	var err error
	if s.Store, err = object.Open(object.Config{Object: remoteObject{s}, Clock: objectClock{clk, a}, Random: random, Calm: calmRead}); err != nil {
		panic(err) // unreachable: Object is set
	}
	return s
}

// objectClock is the clock of an objectStore.
type objectClock struct {
	clock.Clock
	agent *Agent
}

// AfterFuncFor implements timectx.NamingClock. The store calls it to set the timeout of a poll. A
// poll is a call that does not pass through objectStore, so it waits for its turn here; see inTurn.
func (c objectClock) AfterFuncFor(d time.Duration, what string, f func()) *clock.Timer {
	c.agent.AwaitTurn("object poll", what)
	return timectx.AfterFunc(c.Clock, d, what, f)
}

// calmRead is the interval at which an idle agent reads the object, as in a cluster with default
// timing.
const calmRead = 9 * time.Second / 2

// inTurn waits for the calling goroutine's turn before a call, and returns a function that does the
// same after the call. The store combines concurrent calls into one request and answers them
// together. Without turns, the Go scheduler would decide which calls share a request and which
// caller continues first.
func (s *objectStore) inTurn(kind, key string) (after func()) {
	wait := func() { s.store.agent.AwaitTurn("object "+kind, key) }
	wait()
	return wait
}

func (s *objectStore) Get(ctx context.Context, key string) (dcs.KV, error) {
	defer s.inTurn("get", key)()
	return s.Store.Get(ctx, key)
}

func (s *objectStore) List(ctx context.Context, prefix string) ([]dcs.KV, error) {
	defer s.inTurn("list", prefix)()
	return s.Store.List(ctx, prefix)
}

func (s *objectStore) NewSession(ctx context.Context, ttl time.Duration) (dcs.Session, error) {
	defer s.inTurn("session", ttl.String())()
	granted, err := s.Store.NewSession(ctx, ttl)
	if err != nil {
		return nil, err
	}
	prover, _ := granted.(dcs.Prover) // every session of a single-object store is one
	return &objectSession{Session: granted, prover: prover, store: s}, nil
}

// objectSession is a session of an objectStore.
type objectSession struct {
	dcs.Session
	prover dcs.Prover
	store  *objectStore
}

var _ dcs.Prover = (*objectSession)(nil)

func (s *objectSession) Renew(ctx context.Context) error { return s.RenewIf(ctx, nil) }

func (s *objectSession) RenewIf(ctx context.Context, guards []dcs.Guard) error {
	defer s.store.inTurn("renew", string(s.ID()))()
	return s.prover.RenewIf(ctx, guards)
}

func (s *objectSession) Close(ctx context.Context) error {
	defer s.store.inTurn("close", string(s.ID()))()
	return s.Session.Close(ctx)
}

// Commit records the transaction, so that the oracles can be notified when it is applied.
func (s *objectStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	defer s.inTurn("commit", txnName(txn))()
	if len(txn.Then) > 0 && txn.Validate() == nil {
		s.mu.Lock()
		s.inFlight = append(s.inFlight, txn)
		s.mu.Unlock()
	}
	return s.Store.Commit(ctx, txn)
}

// Watch passes its updates through the bus. A single response from the object both completes calls
// and produces an update, and the result must not depend on which of the agent's goroutines runs
// first.
func (s *objectStore) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	updates, a := make(chan dcs.Update, 1), s.store.agent
	go func() {
		defer close(updates)
		a.AwaitTurn("object watch", prefix) // a new watch reads the object; see inTurn
		for update := range s.Store.Watch(ctx, prefix) {
			gaveUp, err := a.Exchange(ctx, "news", prefix, func(t *Task, id ID) {
				t.Finish(a.world.Now(), id, nil, func() error { return nil })
			})
			if gaveUp || err != nil {
				return
			}
			select { // replace an unread update
			case <-updates:
			default:
			}
			updates <- update
		}
	}()
	return updates
}

// notifyApplied notifies the oracles of the transactions that were applied by replacing the
// object's content. It is called by the driver.
func (s *objectStore) notifyApplied(before, now map[string]entry) {
	s.mu.Lock()
	var done []dcs.Txn
	s.inFlight = slices.DeleteFunc(s.inFlight, func(txn dcs.Txn) bool {
		in := !slices.ContainsFunc(txn.Then, func(op dcs.Op) bool {
			e, there := now[op.Key]
			return there == op.Delete || !op.Delete && (e.Revision == before[op.Key].Revision || !bytes.Equal(e.Value, op.Value))
		})
		if in {
			done = append(done, txn)
		}
		return in
	})
	s.mu.Unlock()
	for _, txn := range done {
		s.store.agent.world.committed(s.store.agent, txn)
	}
}

// remoteObject is the object as an agent sees it over the network.
type remoteObject struct{ *objectStore }

func (y remoteObject) Read(ctx context.Context) (object.Version, []byte, error) {
	var version object.Version
	var content []byte
	err := y.store.do(ctx, "get", "object", false, nil, func(ctx context.Context) (err error) {
		version, content, err = y.cell.Read(ctx)
		return err
	})
	if err != nil {
		return "", nil, fmt.Errorf("%w: %w", dcs.ErrUnavailable, err)
	}
	return version, content, nil
}

func (y remoteObject) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	var written object.Version
	err := y.store.do(ctx, "commit", "object", true, func(d ID) ID { return d.Bytes(content) }, func(ctx context.Context) (err error) {
		before := y.cell.entries
		written, err = y.cell.Replace(ctx, old, content)
		if err == nil {
			y.notifyApplied(before, y.cell.entries)
		}
		return y.store.agent.Host.answer(dcs.Txn{Then: []dcs.Op{{}}}, err)
	})
	switch {
	case errors.Is(err, errFalseFailure): // the real stores report a gateway error as an unknown outcome
		return "", fmt.Errorf("%w: %v", dcs.ErrAmbiguous, err) //nolint:errorlint // an unknown outcome must match no other error
	case err != nil:
		return "", err
	}
	return written, nil
}
