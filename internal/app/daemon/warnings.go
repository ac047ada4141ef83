package daemon

import (
	"context"
	"log/slog"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

// warningSource is a periodic check. An error means that the result is unknown.
type warningSource struct {
	interval time.Duration // also the timeout of a check
	fetch    func(context.Context) ([]pg.Warning, error)
	// aboutStore keeps the warnings out of the node's record, which the store may refuse. They reach
	// the health through warningWatch.aboutStore instead.
	aboutStore bool
}

// warningWatch runs the periodic checks. It logs each warning when it appears, and logs a
// resolution when its source has no more warnings with that code.
type warningWatch struct {
	logger  *slog.Logger
	sources []warningSource

	mu    sync.Mutex
	found [][]pg.Warning // the last result of each source
}

func newWarningWatch(logger *slog.Logger, sources ...warningSource) *warningWatch {
	return &warningWatch{logger: logger, sources: sources, found: make([][]pg.Warning, len(sources))}
}

// current returns the warnings to publish in the node's record.
func (w *warningWatch) current() []pg.Warning { return w.collect(false) }

// aboutStore returns the value of clusterstate.Reading.StoreWarnings.
func (w *warningWatch) aboutStore() []pg.Warning {
	return inspect.WithoutRepeatedRefusal(w.collect(true))
}

func (w *warningWatch) collect(aboutStore bool) (warnings []pg.Warning) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, source := range w.sources {
		if source.aboutStore == aboutStore {
			warnings = append(warnings, w.found[i]...)
		}
	}
	return warnings
}

// run checks each source in a goroutine of its own, so that a hung disk or server hides no other
// warning. It returns when ctx is canceled.
func (w *warningWatch) run(ctx context.Context) {
	var checks sync.WaitGroup
	for i, source := range w.sources {
		checks.Go(func() {
			for err := ctx.Err(); err == nil; err = timectx.Pause(ctx, source.interval) {
				w.check(ctx, i)
			}
		})
	}
	checks.Wait()
}

func (w *warningWatch) check(ctx context.Context, i int) {
	source := w.sources[i]
	ctx, cancel := context.WithTimeout(ctx, source.interval)
	defer cancel()
	now, err := source.fetch(ctx)
	if err != nil {
		w.logger.DebugContext(ctx, "could not check for warnings", "error", err)
		return // Keep the previous warnings. The node reports an unresponsive server or store.
	}
	w.mu.Lock()
	before := w.found[i]
	w.found[i] = now
	w.mu.Unlock()
	for _, warning := range now {
		if !slices.ContainsFunc(before, sameProblem(warning)) {
			w.logger.WarnContext(ctx, "problem detected", "code", warning.Code, "problem", warning.Text)
		}
	}
	for _, warning := range before {
		// A problem whose text has changed, such as a certificate that has now expired, still exists.
		if !slices.ContainsFunc(now, func(other pg.Warning) bool { return other.Code == warning.Code }) {
			w.logger.InfoContext(ctx, "problem resolved", "code", warning.Code, "problem", warning.Text)
		}
	}
}

var figure = regexp.MustCompile(` [0-9]+%? `)

// sameProblem matches the warnings that differ from w only in figures, such as a growing size.
func sameProblem(w pg.Warning) func(pg.Warning) bool {
	text := figure.ReplaceAllString(w.Text, " ")
	return func(other pg.Warning) bool { return figure.ReplaceAllString(other.Text, " ") == text }
}

// watched holds what a node's periodic checks observe.
type watched struct {
	settings     *settings
	controller   nodeController
	certificates *preflight.CertificateCheck
	store        dcs.Store
	writes       *writeWatch // the same store, for the node
	heartbeats   *heartbeatWatch
	nextStart    *preflight.Watch
	site         *siteWatch
}

func newWatched(start startConfig, changes *settings, controller nodeController, certificates *preflight.CertificateCheck, a *agent) *watched {
	nextStart := preflight.NewWatch(start.Base, changes.current.Load, a.Read, a.Extensions.openStore)
	nextStart.Postpone(a.postponed)
	return &watched{
		settings:     changes,
		controller:   controller,
		certificates: certificates,
		store:        a.store,
		writes:       &writeWatch{Store: a.store, now: time.Now},
		heartbeats:   &heartbeatWatch{ttl: start.Config.Timing.TTL, now: time.Now},
		nextStart:    nextStart,
	}
}

// watchWarnings returns the watch with all of a node's checks.
func watchWarnings(w *watched, logger *slog.Logger) *warningWatch {
	const inMemory, often, rarely = 10 * time.Second, 20 * time.Second, time.Minute
	current := w.settings.current.Load
	return newWarningWatch(logger,
		warningSource{interval: rarely, fetch: w.certificates.Warnings},
		warningSource{interval: often, fetch: w.controller.Warnings},
		warningSource{interval: often, fetch: func(context.Context) ([]pg.Warning, error) {
			return warn.DiskSpace.Each(localnode.LowSpaceWarnings(current(), durable.Space)...), nil
		}},
		warningSource{interval: often, fetch: watchPassword(current)},
		warningSource{interval: preflight.WatchInterval, fetch: w.nextStart.Warnings},
		warningSource{interval: inMemory, fetch: w.heartbeats.warnings},
		warningSource{interval: siteInterval, fetch: w.site.warnings},
		warningSource{interval: rarely, aboutStore: true, fetch: w.storeServers},
		warningSource{interval: inMemory, aboutStore: true, fetch: func(context.Context) ([]pg.Warning, error) {
			return w.writes.warnings(w.settings.status()), nil
		}})
}

// storeServers returns the problems that the store's servers report.
func (w *watched) storeServers(ctx context.Context) ([]pg.Warning, error) {
	var records stored.Cluster
	if known := w.settings.status().Records; known != nil {
		records = *known
	}
	cfg := w.settings.current.Load()
	return clusterview.Checker(cfg, w.store).Warnings(ctx, clusterview.UsesEmbeddedStore(cfg, records))
}

// watchPassword returns the fetch function of a warningSource. The check starts processes, so it is
// rarely repeated while it passes, and the first one is left until the node has started.
func watchPassword(current func() *config.Config) func(context.Context) ([]pg.Warning, error) {
	const interval = 10 * time.Minute
	due := time.Now().Add(10 * time.Second)
	return func(ctx context.Context) ([]pg.Warning, error) {
		if time.Now().Before(due) {
			return nil, nil
		}
		warnings, err := preflight.PasswordWarnings(ctx, current())
		if err == nil && len(warnings) == 0 {
			due = time.Now().Add(interval)
		}
		return warn.AppPassword.Each(warnings...), err
	}
}
