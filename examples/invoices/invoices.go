// Package invoices contains a job that runs on one instance of a service at a time. Its tests show
// how to check such a job by simulation:
//
//	go test ./examples/invoices -v
package invoices

import (
	"context"
	"errors"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
)

// Sender sends one invoice per second, on one instance of the service at a time.
type Sender struct {
	Name  string
	Store dcs.Store
	Clock clock.Clock      // clock.New() in production
	Wall  func() time.Time // time.Now in production

	// Send sends an invoice. The fencing token increases with every takeover.
	Send func(token dcs.Revision)

	// Careless plants a bug: it skips the lease check before sending an invoice.
	Careless bool
}

// Run sends invoices until ctx ends.
func (s *Sender) Run(ctx context.Context) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: s.Store, Clock: s.Clock, Wall: s.Wall})
	if err != nil {
		return err
	}
	err = locker.Run(ctx, "/invoices", []byte(s.Name), func(ctx context.Context, lease *lock.Lease) error {
		for ctx.Err() == nil {
			s.Clock.Sleep(time.Second)
			if s.Careless || lease.Check() == nil {
				s.Send(lease.Token())
			}
		}
		return context.Cause(ctx)
	})
	return errors.Join(err, locker.Close(context.WithoutCancel(ctx)))
}
