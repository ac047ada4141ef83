package walcuts_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
)

// failAndRecover injects the failure, and checks the failover, the rows and the rejoin.
func (c *cut) failAndRecover(ctx context.Context) error {
	failed, former := time.Now(), c.primary
	reconnect, err := c.fail(ctx)
	if err != nil {
		return fmt.Errorf("could not inject the failure: %w", err)
	}
	failover, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	candidates := c.replicas()
	if c.plan.power {
		candidates = append(candidates, former)
		if err := errors.Join(reconnect(), c.Start()); err != nil {
			return err
		}
	}
	if err := c.awaitCommit(failover, candidates); err != nil {
		return fmt.Errorf("no writes within %s: %w", *deadline, err)
	}
	c.result.outage = time.Since(failed)

	rejoin, cancel := context.WithTimeout(ctx, *deadline)
	defer cancel()
	// Check the rows before the former primary returns, so that it cannot supply any. The first
	// commit may have come from a session that predates the promotion, so new ones may have to wait.
	err = testbed.Until(rejoin, slowPoll, "a new session", func(ctx context.Context) error { return c.load.CommitPrepared(ctx, c.logins[c.primary]) })
	if err != nil {
		return fmt.Errorf("could not commit the prepared transactions on %s: %w", c.primary, err)
	}
	if err := c.load.Verify(rejoin, c.logins[c.primary]); err != nil {
		return fmt.Errorf("new primary %s: %w", c.primary, err)
	}
	returned := time.Now()
	if err := errors.Join(reconnect(), c.Start(), c.CloseClient()); err != nil {
		return err
	}
	if err := c.checkRejoin(rejoin, former); err != nil {
		return fmt.Errorf("after the failover: %w", err)
	}
	c.result.rejoin = time.Since(returned)
	return nil
}

// fail kills the primary's host or all hosts. The primary's address stays silent, as that of a dead
// host does, until reconnect is called.
func (c *cut) fail(ctx context.Context) (reconnect func() error, err error) {
	var others []string
	if c.plan.power {
		others = c.standbys()
	}
	reconnect, err = c.KillHost(ctx, c.primary, others...)
	for _, name := range append(others, c.primary) {
		c.proxy.Reset(name)
	}
	c.stopClients()
	return reconnect, err
}

// awaitCommit waits until one of the servers acknowledges a commit, and notes it as the primary.
func (c *cut) awaitCommit(ctx context.Context, candidates []string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(candidates))
	var clients sync.WaitGroup
	for i, name := range candidates {
		clients.Go(func() {
			errs[i] = testbed.Until(ctx, slowPoll, "a commit on "+name, func(ctx context.Context) error { return c.load.Commit(ctx, c.logins[name]) })
			cancel()
		})
	}
	clients.Wait()
	at := slices.Index(errs, nil)
	if at < 0 {
		return errors.Join(errs...)
	}
	c.primary = candidates[at]
	return nil
}

// checkRejoin requires a healthy cluster in which every server has every row. Only the former
// primary may have been re-cloned.
func (c *cut) checkRejoin(ctx context.Context, former string) error {
	if err := c.awaitHealthy(ctx); err != nil {
		return err
	}
	// A standby that started during an overflowed transaction accepts sessions only after the next
	// snapshot of the running transactions, which a checkpoint writes immediately.
	if _, err := c.Query(ctx, c.primary, "CHECKPOINT"); err != nil {
		return err
	}
	if err := c.awaitReplay(ctx); err != nil {
		return err
	}
	for _, name := range append(c.replicas(), c.primary) {
		err := testbed.Until(ctx, slowPoll, "the rows on "+name, func(ctx context.Context) error {
			err := c.load.Verify(ctx, c.logins[name])
			if errors.Is(err, workload.ErrLost) {
				return testbed.FinalError{Err: fmt.Errorf("%s: %w", name, err)}
			}
			return err
		})
		if err != nil {
			return err
		}
		comeback, err := c.traces[name].Comeback()
		if err != nil {
			return err
		}
		if slices.Contains(comeback.Steps, "clone") && name != former {
			return fmt.Errorf("the intact replica %s was re-cloned: %s", name, comeback)
		}
	}
	return nil
}
