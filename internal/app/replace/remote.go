package replace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/nodeadmin"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// Remote sends an upgrade or restore to the primary's agent, and follows its progress.
type Remote struct {
	*task.Session
	Store  dcs.Store
	Agents *api.Client

	lastStep string
}

var errInterrupted = task.Refused(errors.New("interrupted; nothing was changed"))

// Upgrade rehearses an online upgrade. Unless check is true, it then prompts and performs it.
func (r *Remote) Upgrade(ctx context.Context, order UpgradeOrder, check bool) error {
	var plan UpgradePlan
	if _, err := r.post(ctx, UpgradePath, order, &plan); ctx.Err() != nil {
		return errInterrupted
	} else if errors.Is(err, dcs.ErrAmbiguous) {
		return task.Failed(fmt.Errorf("the rehearsal did not finish, and nothing was changed: %w", err))
	} else if err != nil {
		return err
	}
	for _, warning := range plan.Warnings {
		r.Sayf("warning: %s", warning)
	}
	pause := time.Duration(plan.Pause)
	r.Sayf("The rehearsal succeeded. Expect clients to wait for about %.0f s.", pause.Seconds())
	stop := nodeadmin.AnnounceStop(ctx, r.Session, "")
	maxPause := time.Duration(order.MaxPause)
	switch {
	case pause > maxPause:
		return task.Refused(fmt.Errorf("the pause would exceed %s; raise --max-pause, and the timeouts of the clients, such as PgBouncer's query_wait_timeout", maxPause))
	case check:
		return r.Print("the cluster can be upgraded\n")
	}
	question := fmt.Sprintf("Upgrade the cluster %s from PostgreSQL %d to %d?", r.Cluster, plan.From, order.To)
	if err := r.Confirm(ctx, question); err != nil {
		return err
	}
	order.Term = plan.Term
	defer stop.Watch(ctx)()
	if err := r.execute(ctx, UpgradePath, order); err != nil {
		return err
	}
	if err := awaitOldWAL(ctx, r.Session); err != nil {
		r.Sayf("warning: %v; with pgBackRest, do not upgrade the stanza while sudo pghad list shows this warning", err)
	}
	steps := slices.Concat(plan.Steps, []string{"When you no longer need the old data, run sudo pghad upgrade --finish."})
	return r.Print(fmt.Sprintf("the cluster accepts writes on PostgreSQL %d, and the primary is collecting planner statistics. Next:\n- %s\n", order.To, strings.Join(steps, "\n- ")))
}

// Restore recovers a backup on this host, which runs the primary, prompts, and switches to it.
func (r *Remote) Restore(ctx context.Context, cfg *config.Config, request RestoreRequest, maxPause time.Duration) error {
	order, err := stageRestore(ctx, cfg, r.Store, r.Agents, request)
	if ctx.Err() != nil {
		return errInterrupted
	} else if err != nil {
		return err
	}
	defer nodeadmin.AnnounceStop(ctx, r.Session, "").Watch(ctx)()
	order.MaxPause = record.Duration(maxPause)
	if err := r.execute(ctx, RestorePath, order); err != nil {
		return err
	}
	return r.Print("the cluster accepts writes on the restored data. " +
		"When you no longer need the old data, run sudo pghad restore --finish.\n")
}

func (r *Remote) showStep(step string) {
	if step != "" && step != r.lastStep {
		r.lastStep = step
		r.Sayf("%s", step)
	}
}

// post sends an order to the leader, and shows the steps until the response arrives. It returns the
// records from before the order.
func (r *Remote) post(ctx context.Context, path string, order, response any) (stored.Cluster, error) {
	before, err := r.Records(ctx)
	if err != nil {
		return before, err
	}
	member, found := before.Member(before.Leader.Holder)
	if !found {
		return before, task.Refused(errors.New("the cluster has no working primary; see sudo pghad why"))
	}
	leader := ha.Peer{Name: before.Leader.Holder, APIURL: member.APIURL}
	ctx, cancel := context.WithCancel(ctx)
	var progress sync.WaitGroup
	defer func() { cancel(); progress.Wait() }()
	progress.Go(func() {
		for timectx.Pause(ctx, recordPollInterval) == nil {
			var state Readiness
			if r.Agents.Ask(ctx, leader, http.MethodGet, UpgradePath, nil, &state) == nil {
				r.showStep(state.Step)
			}
		}
	})
	return before, withoutHTTP(r.Agents.Ask(ctx, leader, http.MethodPost, path, order, response))
}

// outcomeTimeout limits the wait while the records show nobody working on the outcome.
const outcomeTimeout = 2 * time.Minute

// execute sends a confirmed order, and waits until the cluster accepts writes on the new or the old
// data.
func (r *Remote) execute(ctx context.Context, path string, order any) error {
	unknown := func(reason error) error {
		return task.Unknown(fmt.Errorf("%w; the agents continue without this command, and sudo pghad list shows the outcome", reason))
	}
	before, err := r.post(ctx, path, order, nil)
	if errors.Is(err, dcs.ErrAmbiguous) {
		return unknown(err)
	} else if err != nil {
		return err
	}
	r.Sayf("The agents continue even if this command is interrupted.")
	for active := time.Now(); timectx.Pause(ctx, recordPollInterval) == nil; {
		now, err := r.Records(ctx)
		if err == nil {
			step, done, err := replacementOutcome(before, now)
			if done {
				return err
			}
			r.showStep(step)
		}
		if now.Leader.Held() || now.ReplacementLock.Held() {
			active = time.Now()
		} else if time.Since(active) > outcomeTimeout {
			return unknown(cmp.Or(err, fmt.Errorf("the cluster has had no primary for %s", outcomeTimeout)))
		}
	}
	return unknown(task.StopReason(ctx))
}

// replacementOutcome interprets the records after the leader has accepted an order.
func replacementOutcome(before, now stored.Cluster) (step string, done bool, _ error) {
	g := now.Generation.Value
	old := before.Generation.Value
	status := now.Status.Value
	term, err := now.InOffice()
	leads := err == nil && status.Term == term.ID && term.ID > before.Failover.Value.ID
	switch replaced := g.Number > old.Number; {
	case leads && status.Gate != "open":
		return strings.TrimPrefix(status.Gate, "closed: "), false, nil
	case replaced:
		return "the new data has taken effect; starting PostgreSQL", leads && term.ID >= g.Term, nil
	case leads && !now.ReplacementLock.Held():
		reason := "it was interrupted on " + before.Leader.Holder
		if g.Void != nil && (old.Void == nil || *g.Void != *old.Void) {
			reason = g.Void.Reason
		}
		return "", true, fmt.Errorf("the operation was rolled back, and %s accepts writes on the old data: %s", term.Primary, reason)
	case g.Pending != nil:
		return g.Pending.Step, false, nil
	}
	return "", false, nil
}
