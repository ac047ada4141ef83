package preflight

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

const (
	// WatchInterval is the interval between the rounds of a Watch.
	WatchInterval = 10 * time.Second
	// maxStartCheckPause limits the backoff of an expensive check that keeps failing. It is retried
	// at all because its cause may be none of the known inputs.
	maxStartCheckPause = 5 * time.Minute
	// startCheckTimeout is the duration after which a round counts as hung.
	startCheckTimeout = time.Minute
	// startCheckGrace is how long a stopping node waits for a round.
	startCheckGrace = 2 * time.Second
)

// Watch repeats the startup checks on a running node, with the configuration that its next
// start would read. It only reports warnings, and never affects the node.
//
// A check can block in a system call or a child process that nothing interrupts. Each round
// therefore has its own goroutine, and no round starts before the previous one has ended.
type Watch struct {
	checks  []check
	current func() *config.Config          // the configuration in effect
	read    func() (*config.Config, error) // nil if the local configuration cannot change
	now     func() time.Time

	// Only the goroutine that calls Warnings and Close uses these fields.
	due       bool              // false until the first interval has passed
	round     chan []pg.Warning // receives the result of the current round; nil without one
	startedAt time.Time
	abandon   context.CancelFunc

	// Only the current round uses these fields.
	postponed  func(context.Context) // what the start has left undone; may be nil
	inspection inspection
	inputs     startInputs
	base       *config.Config // the last valid result of read
	loading    memo
	memos      []memo // by index in checks
	failed     bool   // the previous round has found a problem
}

// StoreOpener opens the store of a configuration, as the start of an agent would.
type StoreOpener func(context.Context, *config.Config, *slog.Logger) (_ dcs.Store, release func(), _ error)

// NewWatch returns a Watch for a node that has started with the local configuration base. The
// current function returns the configuration in effect. The read function, which may be nil, loads
// the local configuration again. The caller must call Close.
func NewWatch(base *config.Config, current func() *config.Config, read func() (*config.Config, error), openStore StoreOpener) *Watch {
	if !canReread(base) {
		read = nil
	}
	checks := allChecks()
	return &Watch{
		checks:     checks,
		current:    current,
		read:       read,
		now:        time.Now,
		inspection: inspection{occasion: forHealth, openStore: openStore, logger: slog.New(slog.DiscardHandler)},
		base:       base,
		memos:      make([]memo, len(checks)),
	}
}

// Postpone makes the first round call Result.Postponed. It must be called before Warnings.
func (w *Watch) Postpone(postponed func(context.Context)) { w.postponed = postponed }

// Warnings starts a round unless one is still running, and waits for its result until ctx ends. The
// agent calls it once per WatchInterval. An error means that the result is not known yet.
func (w *Watch) Warnings(ctx context.Context) ([]pg.Warning, error) {
	if !w.due { // The node has just started, and may have a lock to take back.
		w.due = true
		return nil, nil
	}
	if w.round == nil {
		w.startRound(ctx)
	}
	select {
	case found := <-w.round:
		w.round = nil
		w.abandon()
		return found, nil
	case <-ctx.Done():
	}
	if w.now().Sub(w.startedAt) < startCheckTimeout {
		return nil, ctx.Err()
	}
	return warn.CannotStart.Each("its startup checks do not finish; look for a file system or a name server that hangs"), nil
}

func (w *Watch) startRound(ctx context.Context) {
	// The round may outlast the call of Warnings that starts it.
	ctx, w.abandon = context.WithTimeout(context.WithoutCancel(ctx), startCheckTimeout)
	round := make(chan []pg.Warning, 1)
	w.round = round
	w.startedAt = w.now()
	go func() { round <- w.runRound(ctx) }()
}

// Close ends the current round. It leaves a hung round behind, which must not delay a shutdown.
func (w *Watch) Close() {
	if w.round == nil {
		return
	}
	w.abandon()
	select {
	case <-w.round:
	case <-time.After(startCheckGrace):
	}
}

// runRound returns the problem that the checks find, if the previous round has found one too. A
// single failure is normal while an editor or a package manager replaces a file.
func (w *Watch) runRound(ctx context.Context) []pg.Warning {
	if w.postponed != nil {
		w.postponed(ctx)
		w.postponed = nil
	}
	code, err := w.firstFailure(ctx)
	failedBefore := w.failed
	w.failed = err != nil
	if !w.failed || !failedBefore {
		return nil
	}
	// A file can have any number of problems, but the node's record must stay small.
	text, _, hasMore := strings.Cut(err.Error(), "\n")
	if hasMore {
		text += "; run pghad check on that node to see the other problems"
	}
	return code.Each(text)
}

// firstFailure runs the repeated checks up to the first that fails, as a start would.
func (w *Watch) firstFailure(ctx context.Context) (warn.Code, error) {
	running := w.current()
	if !running.Witness.Enabled && !localnode.HoldsData(running) {
		return "", nil // The node is waiting for a clone, and does not count toward the health.
	}
	next, err := w.nextConfig(running)
	if err != nil {
		return warn.CannotStart, err
	}
	in := &w.inspection
	in.running = running
	in.cfg = next
	inputs := w.inputs.describe(next)
	for i, c := range w.checks {
		run := func() error {
			_, err := c.run(in, ctx)
			return err
		}
		switch c.repeat {
		case never:
			continue
		case always:
			err = run()
		case onChange:
			err = w.memos[i].result(inputs, w.now(), run)
		}
		if err != nil {
			return c.failureCode(), err
		}
	}
	return "", nil
}

// nextConfig returns the configuration with which the node would start now.
func (w *Watch) nextConfig(running *config.Config) (*config.Config, error) {
	if w.read == nil {
		return running, nil
	}
	err := w.loading.result(describeFiles(configFiles(w.base)), w.now(), func() error {
		base, err := w.read()
		if err != nil {
			return fmt.Errorf("invalid configuration: %w", err)
		}
		w.base = base
		return nil
	})
	if err != nil {
		return nil, err
	}
	if merged, err := w.base.WithRecord(running.Record()); err == nil {
		return merged, nil
	}
	return w.base, nil // A start omits a cluster-wide configuration that conflicts with the file.
}

// memo holds the result of an expensive check.
type memo struct {
	known   bool
	inputs  string
	err     error
	pause   time.Duration
	retryAt time.Time
}

// result returns the result of the check, and runs it only if its inputs have changed or a retry
// is due. The first retry is due at once, so that it takes two runs to report a problem.
func (m *memo) result(inputs string, now time.Time, run func() error) error {
	if !m.known || inputs != m.inputs {
		*m = memo{known: true, inputs: inputs}
	} else if m.err == nil || now.Before(m.retryAt) {
		return m.err
	}
	m.err = run()
	m.retryAt = now.Add(m.pause)
	m.pause = min(max(2*m.pause, 2*WatchInterval), maxStartCheckPause)
	return m.err
}
