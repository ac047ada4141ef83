package demo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// switchover performs three switchovers through the CLI: to a named node, to the best candidate,
// and back.
func (p *play) switchover(ctx context.Context) error {
	p.fault = p.Ledger.Now()
	route := route{first: p.victim}
	for range 3 {
		view, err := p.awaitHealthy(ctx)
		if err != nil {
			return err
		}
		moved, err := p.move(ctx, view, route.next(view, p.cluster.Names()))
		if err != nil {
			return err
		}
		p.switchovers = append(p.switchovers, moved)
		p.sayf("%s", moved)
		if len(p.broken) > 0 {
			break
		}
	}
	return p.awaitRejoined(ctx)
}

// route generates the sequence of switchover targets.
type route struct {
	first string // the initial leader
	steps int
	last  string // the leader before the previous step
}

// next returns the next target. The first is any replica, the second is empty (the best candidate),
// and the third is the initial leader. If that node is already the leader, the third is the
// previous leader instead.
func (r *route) next(view clusterview.View, names []string) string {
	last := r.last
	r.last = view.Leader
	r.steps++
	switch {
	case r.steps == 1:
		for _, name := range names {
			if name != view.Leader {
				return name
			}
		}
		return ""
	case r.steps == 2:
		return ""
	case view.Leader != r.first:
		return r.first
	default:
		return last
	}
}

// move performs one switchover and waits until the cluster is healthy again. Any problem is
// recorded as an unmet expectation of the script.
func (p *play) move(ctx context.Context, before clusterview.View, to string) (Switchover, error) {
	result := Switchover{From: before.Leader, To: to}
	traces, err := p.cluster.Traces(before.Leader)
	if err != nil {
		return result, err
	}
	asked := p.Ledger.Now()
	began := time.Now()
	refused := p.runSwitchover(ctx, to)
	result.TookMS = time.Since(began).Milliseconds()
	if ctx.Err() != nil {
		return result, context.Cause(ctx)
	}
	if refused != nil {
		p.breakf("the switchover from %s failed: %v", before.Leader, refused)
	} else if err := p.awaitMoved(ctx, before, asked); err != nil {
		return result, err
	}
	after, err := p.awaitHealthy(ctx)
	if err != nil {
		return result, err
	}
	if err := timectx.Pause(ctx, p.steady()); err != nil {
		return result, err
	}
	gaps := p.Writers.Gaps().Between(asked, p.Ledger.Now())
	result.OutageMS, result.TotalMS = summarizeGaps(gaps)
	back, err := traces.Comeback()
	if err != nil {
		return result, err
	}
	result.Leader = after.Leader
	result.How = back.String()
	result.Followed = back.Followed()
	p.checkSwitchover(result, refused)
	return result, nil
}

// runSwitchover runs pghad switchover.
func (p *play) runSwitchover(ctx context.Context, to string) error {
	args := []string{"--yes"}
	what := "the best candidate"
	if to != "" {
		args = append(args, "--to", to)
		what = to
	}
	p.sayf("running pghad switchover to %s", what)
	_, err := p.cluster.Command(ctx, "switchover", args...)
	return err
}

// awaitMoved waits until another node is the leader and the clients can write to it.
func (p *play) awaitMoved(ctx context.Context, before clusterview.View, asked time.Duration) error {
	return testbed.Until(ctx, 5*time.Millisecond, "writes on another primary", func(ctx context.Context) error {
		if !p.Writers.Resumed(asked) {
			return errors.New("no new session has acknowledged a write yet")
		}
		view, err := p.view(ctx)
		if err != nil {
			return err
		}
		if view.Leader == "" || view.Leader == before.Leader {
			return fmt.Errorf("the leader is %q", view.Leader)
		}
		return nil
	})
}

// checkSwitchover records the expectations that a switchover did not meet.
func (p *play) checkSwitchover(s Switchover, refused error) {
	switch {
	case refused != nil:
	case s.Leader == s.From:
		p.breakf("%s is still the leader after a switchover that reported success", s.Leader)
	case s.To != "" && s.Leader != s.To:
		p.breakf("%s is the leader, but the switchover target was %s", s.Leader, s.To)
	case !s.Followed:
		p.breakf("%s needed a rewind or re-clone to follow %s: %s", s.From, s.Leader, s.How)
	}
}

// summarizeGaps returns the longest gap and the sum of all gaps, in milliseconds.
func summarizeGaps(gaps []workload.Gap) (longest, total int64) {
	var most, sum time.Duration
	for _, gap := range gaps {
		most = max(most, gap.Length())
		sum += gap.Length()
	}
	return most.Milliseconds(), sum.Milliseconds()
}
