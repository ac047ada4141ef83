package demo

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// Notice describes the impact on an application of stopping and restarting a component.
type Notice struct {
	Stopped string `json:"stopped"`  // the component
	PauseMS int64  `json:"pause_ms"` // the longest time without an acknowledged write; 0 if below 100
	Errors  int    `json:"errors"`   // writes that returned an error
	Lost    int    `json:"lost"`     // acknowledged rows that are missing on a node
}

// String returns a one-line summary.
func (n Notice) String() string {
	notices := "no disruption"
	switch pause := fmt.Sprintf("a write pause of %d ms", n.PauseMS); {
	case n.Errors > 0 && n.PauseMS > 0:
		notices = fmt.Sprintf("%s and %d failed writes", pause, n.Errors)
	case n.Errors > 0:
		notices = fmt.Sprintf("%d failed writes", n.Errors)
	case n.PauseMS > 0:
		notices = pause
	}
	return fmt.Sprintf("stopping %s caused %s; %d acknowledged rows were lost", n.Stopped, notices, n.Lost)
}

// stopped identifies a component that was stopped, and the period in which client errors are
// attributed to that stop.
type stopped struct {
	part     string
	from, to time.Duration // in ledger time
}

// stopReplica stops a replica's agent gracefully, as systemd would.
func (p *play) stopReplica(ctx context.Context) error {
	view, err := p.view(ctx)
	if err != nil {
		return err
	}
	names := slices.DeleteFunc(p.cluster.Names(), func(name string) bool { return name == view.Leader })
	return p.stopNode(ctx, "the replica "+names[0], names[0], func() error { return timectx.Pause(ctx, p.steady()) })
}

// stopLeader stops the leader's agent gracefully.
func (p *play) stopLeader(ctx context.Context) error {
	view, err := p.view(ctx)
	if err != nil {
		return err
	}
	return p.stopNode(ctx, "the leader "+view.Leader, view.Leader, func() error {
		_, err := p.cluster.AwaitLeader(ctx, view.Leader)
		return err
	})
}

func (p *play) stopNode(ctx context.Context, part, name string, wait func() error) error {
	stop := func() error { return p.cluster.StopAgent(ctx, name) }
	start := func() error { return p.cluster.StartNode(name) }
	return p.stop(ctx, part, stop, wait, start)
}

// stopStore stops the store's leader for longer than a lease.
func (p *play) stopStore(ctx context.Context) error {
	member, others, err := p.servers.Leader(ctx)
	if err != nil {
		return err
	}
	part := "the only member of the store"
	if len(others) > 0 {
		part = "the leader of the store"
	}
	wait := func() error { return timectx.Pause(ctx, p.timing.TTL*3/2) }
	return p.stop(ctx, part, member.Stop, wait, func() error { return member.Start(ctx) })
}

// stopHAProxy stops the load balancer, which cuts off all clients.
func (p *play) stopHAProxy(ctx context.Context) error {
	wait := func() error { return timectx.Pause(ctx, p.steady()) }
	return p.stop(ctx, "HAProxy", p.haproxy.Stop, wait, func() error { return p.haproxy.Start(ctx) })
}

// stopEach stops each component in turn.
func (p *play) stopEach(ctx context.Context) error {
	for _, stop := range []func(context.Context) error{p.stopReplica, p.stopLeader, p.stopStore, p.stopHAProxy} {
		if err := stop(ctx); err != nil {
			return err
		}
	}
	return nil
}

// stop stops a component, calls the wait function, and restarts the component. It returns when the
// cluster is healthy and the clients can write.
func (p *play) stop(ctx context.Context, part string, stop, wait, start func() error) error {
	from := p.Ledger.Now()
	if len(p.stops) == 0 {
		p.fault = from
	}
	for _, step := range []struct {
		do   func() error
		says string
	}{{stop, " was stopped"}, {wait, ""}, {start, " was restarted"}} {
		if err := step.do(); err != nil {
			return err
		}
		if step.says != "" {
			p.sayf("%s%s", part, step.says)
		}
	}
	if err := p.awaitRejoined(ctx); err != nil {
		return err
	}
	if err := p.AwaitWrite(ctx, p.Ledger.Now()); err != nil {
		return err
	}
	if err := timectx.Pause(ctx, p.steady()); err != nil {
		return err
	}
	p.stops = append(p.stops, stopped{part: part, from: from, to: p.Ledger.Now()})
	return nil
}

// notices returns the impact of each stop on the clients. The lost argument holds the IDs of the
// lost rows. The clients must have stopped.
func (p *play) notices(lost []uint64) ([]Notice, error) {
	if len(p.stops) == 0 {
		return nil, nil
	}
	_, entries, err := workload.ReadLedger(p.LedgerPath)
	if err != nil {
		return nil, err
	}
	return attributeFailures(p.stops, entries, lost, p.Writers.Gaps()), nil
}

// attributeFailures attributes each failure to the most recent stop.
func attributeFailures(stops []stopped, entries []workload.Entry, lost []uint64, gaps *workload.Gaps) []Notice {
	notices := make([]Notice, len(stops))
	for i, s := range stops {
		notices[i].Stopped = s.part
		notices[i].PauseMS, _ = summarizeGaps(gaps.Between(s.from, s.to))
	}
	for _, entry := range entries {
		at := len(stops) - 1
		for at > 0 && entry.Done < stops[at].from {
			at--
		}
		switch {
		case entry.Outcome != workload.Acknowledged && !entry.Pinned && entry.Done >= stops[0].from:
			notices[at].Errors++
		case slices.Contains(lost, entry.ID):
			notices[at].Lost++
		}
	}
	return notices
}
