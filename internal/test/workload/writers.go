package workload

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// WritersConfig configures Writers.
type WritersConfig struct {
	Target Target
	Ledger *Ledger
	Count  int           // number of writers; default 4
	Every  time.Duration // interval between a writer's inserts; default 10 ms
	// Reconnect makes a writer open a new session for each row, with a constant timeout.
	Reconnect bool
	Logger    *slog.Logger // optional
}

// Writers insert rows on whichever node accepts writes, one row per transaction. Each writer keeps
// its session until it fails.
type Writers struct {
	ledger *Ledger
	gaps   Gaps
	newest atomic.Int64 // ledger time at which the newest session that has had a write acknowledged was opened
	workerGroup
}

// workerGroup is a set of client goroutines that stop together. It records the first error.
type workerGroup struct {
	cancel   context.CancelCauseFunc // interrupts waits, but not statements
	stopping context.Context
	workers  sync.WaitGroup
	logger   *slog.Logger

	mu  sync.Mutex
	err error
}

func newWorkerGroup(logger *slog.Logger) workerGroup {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	ctx, cancel := context.WithCancelCause(context.Background())
	return workerGroup{stopping: ctx, cancel: cancel, logger: logger}
}

// fail records the first error and stops all workers.
func (c *workerGroup) fail(err error) {
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	c.mu.Unlock()
	c.cancel(err)
}

// stop stops the workers and waits for their current statements, for at most the statement timeout.
func (c *workerGroup) stop() error {
	c.cancel(context.Canceled)
	c.workers.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// StartWriters starts the writers. The table must exist (see CreateTable), and the caller must call
// Stop.
func StartWriters(config WritersConfig) (*Writers, error) {
	if err := config.Target.check(); err != nil {
		return nil, err
	}
	if config.Ledger == nil {
		return nil, errors.New("workload: writers need a ledger")
	}
	target := config.Target.withDefaults()
	count, every := config.Count, config.Every
	if count <= 0 {
		count = 4
	}
	if every <= 0 {
		every = 10 * time.Millisecond
	}
	w := &Writers{ledger: config.Ledger, workerGroup: newWorkerGroup(config.Logger)}
	find := newLocator(target)
	var running sync.WaitGroup
	for i := range count {
		writer := &writer{name: "writer-" + strconv.Itoa(i+1), target: target, ledger: w.ledger, workerGroup: &w.workerGroup, gaps: &w.gaps, newest: &w.newest}
		if config.Reconnect {
			writer.name = "visitor-" + strconv.Itoa(i+1)
			writer.reconnects = true
		}
		running.Add(1)
		w.workers.Go(func() {
			defer running.Done()
			// Stagger the writers across the interval.
			if timectx.Pause(w.stopping, every*time.Duration(i)/time.Duration(count)) == nil {
				writer.run(find, every)
			}
		})
	}
	w.workers.Go(func() {
		running.Wait()
		find.stop()
	})
	return w, nil
}

// Gaps returns the gaps between the acknowledgments of all writers.
func (w *Writers) Gaps() *Gaps { return &w.gaps }

// Resumed reports whether a write was acknowledged on a session that was opened after the given
// time. This shows that clients have found a primary again, as opposed to receiving the last
// responses of the old primary.
func (w *Writers) Resumed(since time.Duration) bool { return w.newest.Load() > int64(since) }

// Stop stops writing and measuring, and waits for at most the statement timeout. It returns an
// error if the writers stopped early because the ledger could not be written.
func (w *Writers) Stop() error {
	w.gaps.End(w.ledger.Now())
	return w.workerGroup.stop()
}

// writer is one client of Writers or PinnedWriters.
type writer struct {
	name        string
	target      Target
	ledger      *Ledger
	workerGroup *workerGroup
	reconnects  bool
	gaps        *Gaps         // nil for a pinned writer
	newest      *atomic.Int64 // points to Writers.newest
}

// run writes to the current primary until the group stops.
func (w *writer) run(find *locator, every time.Duration) {
	ctx := w.workerGroup.stopping
	for ctx.Err() == nil {
		node, err := find.primary(ctx)
		if err != nil {
			return
		}
		opened := int64(w.ledger.Now()) // a lower bound
		if w.reconnects {
			w.target.connectTimeouts = &connectTimeouts{nodes: map[string]time.Duration{}}
		}
		s, err := w.target.open(ctx, node, w.name)
		if err != nil {
			_ = timectx.Pause(ctx, w.target.PollEvery) // the loop checks ctx
			continue
		}
		if s.writable() {
			w.workerGroup.logger.Debug("writer found the primary", "writer", w.name, "node", node.Name, "timeline", s.timeline)
			w.insertAll(s, opened, every)
		}
		s.close()
	}
}

// insertAll inserts one row per interval on s until a write is not acknowledged or the group stops.
func (w *writer) insertAll(s *session, opened int64, every time.Duration) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		if !w.insert(s) {
			return
		}
		if newest := w.newest.Load(); newest < opened {
			w.newest.CompareAndSwap(newest, opened) // on failure, a newer session has won or the next write retries
		}
		select {
		case <-tick.C:
		case <-w.workerGroup.stopping.Done():
			return
		}
		if w.reconnects {
			return
		}
	}
}

// insert writes one row and records its outcome. It reports whether the session is still usable.
func (w *writer) insert(s *session) bool {
	entry, err := w.ledger.Begin(Entry{
		Writer: w.name, Node: s.node.Name, Timeline: s.timeline, Backend: s.backend, Pinned: w.gaps == nil,
	})
	if err != nil {
		w.workerGroup.fail(err)
		return false
	}
	// A statement in flight is not interrupted when the group stops, so that its outcome is known.
	// The statement timeout limits the wait.
	_, err = s.query(context.Background(),
		`INSERT INTO `+Table+` (run, id, writer, node, timeline) VALUES ($1, $2, $3, $4, $5)`,
		w.ledger.Run(), strconv.FormatUint(entry.ID, 10), w.name, s.node.Name, strconv.FormatUint(uint64(s.timeline), 10))
	seen := w.ledger.Now()
	outcome, reason := classify(err, s.warned)
	if err := w.ledger.End(entry, seen, outcome, reason); err != nil {
		w.workerGroup.fail(err)
		return false
	}
	if outcome != Acknowledged {
		w.workerGroup.logger.Debug("write not acknowledged", "writer", w.name, "node", s.node.Name, "id", entry.ID,
			"outcome", string(outcome), "reason", reason)
		return false
	}
	if w.gaps != nil {
		w.gaps.Acknowledged(seen)
	}
	return true
}

// PinnedConfig configures PinnedWriters.
type PinnedConfig struct {
	Target Target
	Ledger *Ledger
	Every  time.Duration // interval between attempts; default 100 ms
	Logger *slog.Logger  // optional
}

// PinnedWriters runs one writer per node. Each stays on its node regardless of the node's role and
// writes whenever the node allows it, so the ledger shows if two nodes accept writes at the same
// time.
type PinnedWriters struct {
	config PinnedConfig
	workerGroup
}

// StartPinnedWriters starts one writer for each node of the target. The caller must call Stop.
func StartPinnedWriters(config PinnedConfig) (*PinnedWriters, error) {
	if err := config.Target.check(); err != nil {
		return nil, err
	}
	if config.Ledger == nil {
		return nil, errors.New("workload: pinned writers need a ledger")
	}
	config.Target = config.Target.withDefaults()
	if config.Every <= 0 {
		config.Every = 100 * time.Millisecond
	}
	p := &PinnedWriters{config: config, workerGroup: newWorkerGroup(config.Logger)}
	for _, node := range config.Target.Nodes {
		p.Add(node)
	}
	return p, nil
}

// Add starts a writer for an additional node. It must not be called after Stop.
func (p *PinnedWriters) Add(node Node) {
	w := &writer{name: "pinned-" + node.Name, target: p.config.Target, ledger: p.config.Ledger, workerGroup: &p.workerGroup}
	p.workers.Go(func() { w.runPinned(node, p.config.Every) })
}

// Stop stops the writers and waits for at most the statement timeout.
func (p *PinnedWriters) Stop() error { return p.stop() }

// runPinned writes to node whenever it is writable, until the group stops. It keeps its session
// across role changes for as long as the connection lasts.
func (w *writer) runPinned(node Node, every time.Duration) {
	var s *session
	defer func() {
		if s != nil {
			s.close()
		}
	}()
	ctx := w.workerGroup.stopping
	for {
		if s == nil {
			s, _ = w.target.open(ctx, node, w.name) // the node may be down; retry in the next round
		} else if !s.writable() && s.checkRole(ctx) != nil {
			s.close()
			s = nil
		}
		if s != nil && s.writable() && !w.insert(s) {
			s.close()
			s = nil
		}
		if timectx.Pause(ctx, every) != nil {
			return
		}
	}
}

// String formats the counts for display.
func (c Counts) String() string {
	return fmt.Sprintf("%d acknowledged, %d unknown, %d failed", c.Acknowledged, c.Unknown, c.Failed)
}
