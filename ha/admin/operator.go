package admin

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
)

// Sentinel errors of an Operator, in addition to those of package dcs. Test for them with
// errors.Is.
var (
	// ErrRefused means that the request is not possible now. Nothing was written.
	ErrRefused = operation.ErrRefused
	// ErrOvertaken means that the awaited state can no longer be reached, because another client
	// has made a conflicting request.
	ErrOvertaken = operation.ErrOvertaken
	// ErrNoSwitchover means that there is no switchover to cancel. It is returned together with
	// ErrRefused.
	ErrNoSwitchover = errors.New("no matching switchover is scheduled or in progress")
)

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
	client *operation.Client
}

// NewOperator validates cfg and returns an Operator. It does not contact the store.
func NewOperator(cfg OperatorConfig) (*Operator, error) {
	client, err := operation.NewClient(operation.Config(cfg))
	if err != nil {
		return nil, err
	}
	return &Operator{cfg: OperatorConfig(client.Config()), client: client}, nil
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
		now, err := o.client.Read(ctx)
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
