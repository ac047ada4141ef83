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
	"github.com/pghad/pghad/dcs/object"
	"github.com/pghad/pghad/internal/simworld/noise"
)

// authority is what the clients of a world share.
type authority interface {
	Expire(id dcs.SessionID) bool
	Snapshot() memory.Snapshot
	Restore(s memory.Snapshot)
	Close()
}

// cell is the one object of a store that each client makes of it for itself, with dcs/object: sessions end by the clocks of clients.
type cell struct {
	world *World

	mu      sync.Mutex
	version uint64
	content []byte
	entries map[string]entry // content, decoded once per write
	reader  *object.Store    // of the oracles and of operators
}

// newCell makes the object, and a client that is always there, takes no time and ends no session: its clock stands still.
func newCell(w *World) (*cell, error) {
	c := &cell{world: w}
	var err error
	c.reader, err = object.Open(object.Config{Object: c, Clock: clock.NewMock(), Random: w.random("oracle")})
	return c, err
}

// random draws numbers that are the same in each run.
func (w *World) random(name string) func() uint64 {
	r := &noise.Reader{Noise: w.jitter, ID: NewID().Str("object").Str(name)}
	var mu sync.Mutex
	return func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		var b [8]byte
		_, _ = io.ReadFull(r, b[:]) // it never fails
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
		return "", fmt.Errorf("it has version %d: %w", c.version, dcs.ErrConflict)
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

// entriesOf are the keys in a content.
func entriesOf(content []byte) map[string]entry {
	var state struct {
		Keys map[string]entry `json:"keys"`
	}
	_ = json.Unmarshal(content, &state) // nothing is there
	return state.Keys
}

// Expire implements authority: no operator can end a session of such a store.
func (c *cell) Expire(dcs.SessionID) bool { return false }

// Snapshot implements authority.
func (c *cell) Snapshot() memory.Snapshot { return memory.Snapshot{} }

// Restore implements authority: plans do not do it to such a store.
func (c *cell) Restore(memory.Snapshot) {}

// Close implements authority.
func (c *cell) Close() { _ = c.reader.Close() }

// objectStore is an agent's store, where each client makes its own of one object.
type objectStore struct {
	*object.Store
	cell  *cell
	store *store // the way to the object

	mu       sync.Mutex
	underway []dcs.Txn // asked for, and not carried out yet
}

func (a *Agent) objectStore(c *cell, clk clock.Clock) *objectStore {
	s := &objectStore{cell: c, store: &store{agent: a}}
	var err error
	if s.Store, err = object.Open(object.Config{Object: way{s}, Clock: clk, Random: a.world.random(a.Name), Calm: calmRead}); err != nil {
		panic(err) // cannot be: Object is given
	}
	return s
}

// calmRead is how often an agent at rest reads the object, as that of a cluster with default timings does.
const calmRead = 9 * time.Second / 2

// Commit notes the transaction for the oracles, which hear of it when it is carried out.
func (s *objectStore) Commit(ctx context.Context, txn dcs.Txn) (dcs.Revision, error) {
	if len(txn.Then) > 0 && txn.Validate() == nil {
		s.mu.Lock()
		s.underway = append(s.underway, txn)
		s.mu.Unlock()
	}
	return s.Store.Commit(ctx, txn)
}

// Watch brings its news to the bus: one answer of the object ends calls and is news at once, and which of
// the agent's goroutines goes on first must not matter.
func (s *objectStore) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	news, a := make(chan dcs.Update, 1), s.store.agent
	go func() {
		defer close(news)
		for update := range s.Store.Watch(ctx, prefix) {
			gaveUp, err := a.Exchange(ctx, "news", prefix, func(t *Task, id ID) {
				t.Finish(a.world.Now(), id, nil, func() error { return nil })
			})
			if gaveUp || err != nil {
				return
			}
			select { // what has not been read is replaced
			case <-news:
			default:
			}
			news <- update
		}
	}()
	return news
}

// carriedOut tells the oracles of the transactions that a replacement has carried out. It is called by the driver.
func (s *objectStore) carriedOut(before, now map[string]entry) {
	s.mu.Lock()
	var done []dcs.Txn
	s.underway = slices.DeleteFunc(s.underway, func(txn dcs.Txn) bool {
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

// way is an agent's path to the object.
type way struct{ *objectStore }

func (y way) Read(ctx context.Context) (object.Version, []byte, error) {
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

func (y way) Replace(ctx context.Context, old object.Version, content []byte) (object.Version, error) {
	var written object.Version
	err := y.store.do(ctx, "commit", "object", true, func(d ID) ID { return d.Bytes(content) }, func(ctx context.Context) (err error) {
		before := y.cell.entries
		written, err = y.cell.Replace(ctx, old, content)
		if err == nil {
			y.carriedOut(before, y.cell.entries)
		}
		return y.store.agent.Host.answer(dcs.Txn{Then: []dcs.Op{{}}}, err)
	})
	switch {
	case errors.Is(err, errUntrue): // as the stores of ours word what a gateway says
		return "", fmt.Errorf("%w: %v", dcs.ErrAmbiguous, err) //nolint:errorlint // an unknown outcome is nothing else
	case err != nil:
		return "", err
	}
	return written, nil
}
