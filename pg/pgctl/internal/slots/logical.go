package slots

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// Logical creates logical slots in the background. PostgreSQL must wait for all running transactions
// to create one, and that must not block other operations on the primary.
type Logical struct {
	// Connect opens a superuser session in a database.
	Connect  func(ctx context.Context, database string) (*client.Session, error)
	Failover bool // the server supports failover slots
	Effects  host.Effects

	work task.Task
	mu   sync.Mutex // protects err
	err  error      // the result of the last completed attempt
}

// Ensure starts creating the missing slots, unless that is already in progress. The work ends with
// lifetime. While any slot is missing, Ensure returns the error of the last completed attempt.
func (l *Logical) Ensure(lifetime context.Context, missing []pg.Slot) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(missing) == 0 {
		l.err = nil
		return nil
	}
	l.work.StartIfIdle(lifetime, func(ctx context.Context) {
		var errs []error
		for _, slot := range missing {
			if err := l.create(ctx, slot); err != nil && ctx.Err() == nil {
				errs = append(errs, fmt.Errorf("logical replication slot %s: %w", slot.Name, err))
			}
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.err = errors.Join(errs...)
	})
	return l.err
}

// End cancels the background work and waits for it.
func (l *Logical) End() { l.work.End() }

func (l *Logical) create(ctx context.Context, slot pg.Slot) error {
	s, err := l.Connect(ctx, slot.Database)
	if err != nil {
		return err
	}
	defer s.Close()
	arguments := client.QuoteLiteral(slot.Name) + ", " + client.QuoteLiteral(slot.Plugin)
	if l.Failover {
		arguments += ", failover => true"
	}
	return l.Effects.Run("create logical slot", func() error {
		return s.Exec(ctx, "SELECT pg_create_logical_replication_slot("+arguments+")")
	})
}
