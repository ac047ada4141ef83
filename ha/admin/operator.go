package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
)

// Sentinel errors of an Operator, in addition to those of package dcs. Test for them with
// errors.Is.
var (
	// ErrRefused means that the request is not possible now. Nothing was written.
	ErrRefused = errors.New("refused")
	// ErrOvertaken means that the awaited state can no longer be reached, because another client
	// has made a conflicting request.
	ErrOvertaken = errors.New("overtaken")
	// ErrNoSwitchover means that there is no switchover to cancel. It is returned together with
	// ErrRefused.
	ErrNoSwitchover = errors.New("no matching switchover is scheduled or in progress")
)

// defaultRequester is recorded for a request that does not name a user.
const defaultRequester = "operator"

// OperatorConfig configures an Operator. Store and Keys are required.
type OperatorConfig struct {
	Store dcs.Store
	Keys  record.Keys

	Timing timing.Timing    // the cluster's timing, which determines the timeouts
	Clock  clock.Clock      // nil means the system clock
	Wall   func() time.Time // wall clock for timestamps in records; nil means the system clock
	Rand   io.Reader        // source of IDs; nil means crypto/rand
	Logger *slog.Logger     // nil disables logging
}

// Operator writes operator requests, such as a switchover or maintenance mode, to the store and
// watches how the nodes respond. It needs only the store, so a command line, a REST API or your own
// agent can use it from anywhere.
//
// Every write is one transaction, guarded by the preceding read, and has one of three outcomes. A
// nil error means that it was applied. ErrRefused, or an error for which dcs.SurelyNotDone is true,
// means that it was not applied and never will be. dcs.ErrAmbiguous means that the outcome is
// unknown. A write without a response is retried, and is applied at most once.
//
// An Operator runs no goroutines between calls and does not need to be closed. It is safe for
// concurrent use.
type Operator struct {
	cfg    OperatorConfig
	reader *stored.Reader // caches records across repeated reads
}

// NewOperator validates cfg and returns an Operator. It does not contact the store.
func NewOperator(cfg OperatorConfig) (*Operator, error) {
	switch {
	case cfg.Store == nil:
		return nil, errors.New("operator: Store is required")
	case cfg.Keys == (record.Keys{}):
		return nil, errors.New("operator: Keys is required; see record.NewKeys")
	}
	cfg.Timing = cfg.Timing.Defaults()
	if err := cfg.Timing.Validate(); err != nil {
		return nil, fmt.Errorf("operator: %w", err)
	}
	cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger = defaults.Defaults(cfg.Clock, cfg.Wall, cfg.Rand, cfg.Logger)
	return &Operator{cfg: cfg, reader: stored.NewReader(cfg.Keys)}, nil
}

// now returns the current time in the format used in records.
func (o *Operator) now() string { return o.cfg.Wall().UTC().Format(time.RFC3339) }

func (o *Operator) request(ctx context.Context, what string) (context.Context, context.CancelFunc) {
	return timectx.With(ctx, o.cfg.Clock, o.cfg.Timing.Request, what)
}

func (o *Operator) read(ctx context.Context) (stored.Cluster, error) {
	ctx, cancel := o.request(ctx, "reading the records")
	defer cancel()
	kvs, err := clusterstate.List(ctx, o.cfg.Store, o.cfg.Keys)
	if err != nil {
		return stored.Cluster{}, err
	}
	return o.reader.Parse(kvs), nil
}

// watch calls the check callback with the current records after every change under the cluster's
// prefix, and at least once per Timing.Observe, until the callback returns true. Temporary read
// errors are passed to the callback. watch returns the cause of ctx if ctx is done, or the store's
// error if that error is permanent.
func (o *Operator) watch(ctx context.Context, check func(stored.Cluster, error) (done bool)) error {
	changed := make(chan struct{}, 1)
	wake := func() {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	watching, stop := context.WithCancel(ctx)
	var wait sync.WaitGroup
	wait.Go(func() {
		for range o.cfg.Store.Watch(watching, o.cfg.Keys.Prefix()) { // only a trigger; the records are read again
			wake()
		}
	})
	defer wait.Wait()
	defer stop()
	defer context.AfterFunc(ctx, wake)()
	for {
		now, err := o.read(ctx)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil && (errors.Is(err, dcs.ErrClosed) || errors.Is(err, dcs.ErrInvalid)):
			return err
		case check(now, err):
			return nil
		}
		timer := o.cfg.Clock.AfterFunc(o.cfg.Timing.Observe, wake)
		<-changed
		timer.Stop()
	}
}
