package pgctl

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg/pgctl/internal/task"
)

// subscriptionKeeper makes the subscriptions of a primary wait for the synchronous standbys, if the
// server has no build of the commit module that does so. By default, a subscription confirms changes
// that only the primary has, and its publisher does not send them again after a failover.
type subscriptionKeeper struct {
	*base
	sessions *sessions
	work     task.Task // runs protect
	failure  string    // the error of the last attempt, or ""; used only by work
}

// observe changes the unprotected subscriptions in the background, unless that is in progress.
func (k *subscriptionKeeper) observe(row logicalRow) {
	if !row.Unprotected {
		return
	}
	k.work.StartIfIdle(k.lifetime, func(ctx context.Context) {
		failure := ""
		if err := k.protect(ctx); err != nil && ctx.Err() == nil {
			failure = err.Error()
		}
		if failure != "" && failure != k.failure {
			k.log.Warn("could not make the subscriptions wait for standbys", "error", failure)
		}
		k.failure = failure
	})
}

func (k *subscriptionKeeper) protect(ctx context.Context) error {
	ctx, cancel := timectx.With(ctx, k.clock, k.cfg.timeouts.Statement, "changing the subscriptions")
	defer cancel()
	session, err := k.sessions.connectFor(ctx, "subscriptions")
	if err != nil {
		return err
	}
	defer session.Close()
	// Unlike ALTER SUBSCRIPTION, this reaches every database and fires no event trigger. A running
	// worker applies it before its next change.
	rows, err := session.Rows(ctx, "UPDATE pg_subscription SET subsynccommit = 'on' WHERE "+subscriptionIsAsynchronous+" RETURNING subname")
	if err != nil {
		return fmt.Errorf("could not update pg_subscription: %w", err)
	}
	for _, row := range rows {
		k.log.Info("turned on synchronous_commit for a subscription, so that a failover loses none of its changes", "subscription", row[0])
	}
	return nil
}
