package simulation

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
)

// Agent issues ticket numbers while it holds the lock.
type Agent struct {
	Name   string
	Store  dcs.Store
	Clock  clock.Clock
	Wall   func() time.Time
	Ticket func(number int) // called for each issued number

	// Unguarded enables a deliberate bug: the write checks neither the lock's fencing token nor the
	// revision that was read.
	Unguarded bool
}

const (
	lockKey = "/tickets/clerk"
	lastKey = "/tickets/last"
	every   = 500 * time.Millisecond
	request = 2 * time.Second
)

// Run competes for the lock and issues numbers until ctx is canceled.
func (a *Agent) Run(ctx context.Context) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: a.Store, Clock: a.Clock, Wall: a.Wall})
	if err != nil {
		return fmt.Errorf("agent %s: %w", a.Name, err)
	}
	defer func() { _ = locker.Close(context.WithoutCancel(ctx)) }()
	for ctx.Err() == nil {
		err := locker.Hold(ctx, lockKey, []byte(a.Name), a.serve)
		if errors.Is(err, lock.ErrClosed) {
			return err
		}
	}
	return nil
}

// serve issues numbers until the lease ends.
func (a *Agent) serve(ctx context.Context, lease *lock.Lease) error {
	for {
		timer := a.Clock.Timer(every)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return context.Cause(ctx)
		}
		if err := a.next(ctx, lease); err != nil && lease.Check() != nil {
			return err
		}
	}
}

// next issues one number. If the outcome of the write is unknown, the number is skipped, and the
// next call rereads the counter from the store.
//
// The timeout is necessary. Without it, the simulator finds a run in which the agent waits forever
// for a lost reply while its lock keeps being renewed.
func (a *Agent) next(ctx context.Context, lease *lock.Lease) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer a.Clock.AfterFunc(request, cancel).Stop()
	kv, err := a.Store.Get(ctx, lastKey)
	if err != nil && !errors.Is(err, dcs.ErrNotFound) {
		return fmt.Errorf("read the last number: %w", err)
	}
	last, _ := strconv.Atoi(string(kv.Value)) // 0 if the key does not exist
	txn := dcs.Txn{
		If:   []dcs.Guard{lease.Guard(), dcs.At(lastKey, kv.Revision)},
		Then: []dcs.Op{{Key: lastKey, Value: []byte(strconv.Itoa(last + 1))}},
	}
	if a.Unguarded {
		txn.If = nil
	}
	if _, err := a.Store.Commit(ctx, txn); err != nil {
		return fmt.Errorf("write number %d: %w", last+1, err)
	}
	a.Ticket(last + 1)
	return nil
}
