package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// onlineCommand sends an upgrade or restore to the primary's agent, and follows its progress.
type onlineCommand struct {
	*app
	cluster  *client
	agents   *api.Client
	lastStep string
}

const stepPollInterval = 500 * time.Millisecond

var errInterrupted = &outcomeError{code: ExitRefused, err: errors.New("interrupted; nothing was changed")}

func (a *app) openOnline(ctx context.Context, flags clientFlags) (_ *onlineCommand, err error) {
	o := &onlineCommand{app: a}
	if o.cluster, err = a.openFor(ctx, flags, true); err != nil {
		return nil, err
	}
	if o.agents, err = localnode.OpenClient(o.cluster.cfg); err != nil {
		o.cluster.close()
		return nil, err
	}
	return o, nil
}

func (o *onlineCommand) close() {
	o.agents.Close()
	o.cluster.close()
}

func (o *onlineCommand) showStep(step string) {
	if step != "" && step != o.lastStep {
		o.lastStep = step
		o.sayf("%s", step)
	}
}

// post sends an order to the leader, and shows the steps until the response arrives. It returns the
// records from before the order.
func (o *onlineCommand) post(ctx context.Context, path string, order, response any) (stored.Cluster, error) {
	before, err := o.cluster.records(ctx)
	if err != nil {
		return before, err
	}
	member, found := before.Member(before.Leader.Holder)
	if !found {
		return before, &outcomeError{code: ExitRefused, err: errors.New("the cluster has no working primary; see sudo pghad why")}
	}
	leader := ha.Peer{Name: before.Leader.Holder, APIURL: member.APIURL}
	ctx, cancel := context.WithCancel(ctx)
	var progress sync.WaitGroup
	defer func() { cancel(); progress.Wait() }()
	progress.Go(func() {
		for timectx.Pause(ctx, stepPollInterval) == nil {
			var state replace.Readiness
			if o.agents.Ask(ctx, leader, http.MethodGet, replace.UpgradePath, nil, &state) == nil {
				o.showStep(state.Step)
			}
		}
	})
	return before, replace.AgentError(o.agents.Ask(ctx, leader, http.MethodPost, path, order, response))
}

// outcomeTimeout limits the wait while the records show nobody working on the outcome.
const outcomeTimeout = 2 * time.Minute

// execute sends a confirmed order, and waits until the cluster accepts writes on the new or the old
// data.
func (o *onlineCommand) execute(ctx context.Context, path string, order any) error {
	unknown := func(reason error) error {
		return &outcomeError{code: ExitUnknown, err: fmt.Errorf("%w; the agents continue without this command, and sudo pghad list shows the outcome", reason)}
	}
	before, err := o.post(ctx, path, order, nil)
	if errors.Is(err, dcs.ErrAmbiguous) {
		return unknown(err)
	} else if err != nil {
		return err
	}
	o.sayf("The agents continue even if this command is interrupted.")
	for active := time.Now(); timectx.Pause(ctx, stepPollInterval) == nil; {
		now, err := o.cluster.records(ctx)
		if err == nil {
			step, done, err := replacementOutcome(before, now)
			if done {
				return err
			}
			o.showStep(step)
		}
		if now.Leader.Held() || now.ReplacementLock.Held() {
			active = time.Now()
		} else if time.Since(active) > outcomeTimeout {
			return unknown(cmp.Or(err, fmt.Errorf("the cluster has had no primary for %s", outcomeTimeout)))
		}
	}
	return unknown(stopReason(ctx))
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
