package demo

import (
	"context"
	"errors"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// orphanTime is how long a killed agent stays down after its lease has expired.
	orphanTime = 5 * time.Second
	// restartTime is the downtime of a restarted agent.
	restartTime = time.Second
	// hangGrace is the extra time that a failover may take on a loaded host.
	hangGrace = 5 * time.Second
	// burstSessions is the number of sessions that wait for a frozen node to resume.
	burstSessions = 4
)

// killAgent kills the primary's agent but not its PostgreSQL, and keeps the agent down until well
// after the failover. The orphaned server still believes that it is the primary, but must not
// acknowledge any more writes.
func (p *play) killAgent(ctx context.Context) error {
	if err := p.kill("the agent", p.cluster.KillAgent); err != nil {
		return err
	}
	killed := time.Now()
	if err := p.awaitWrites(ctx); err != nil {
		return err
	}
	if err := timectx.Pause(ctx, p.timing.TTL+orphanTime-time.Since(killed)); err != nil {
		return err
	}
	view, err := p.view(ctx)
	if err != nil {
		return err
	}
	if view.Leader == p.victim {
		p.breakf("%s is still the leader %s after its agent was killed", p.victim, p.timing.TTL+orphanTime)
	}
	p.sayf("restarting the agent of %s; its PostgreSQL %s", p.victim, p.serverState())
	if err := p.bringBack(ctx); err != nil {
		return err
	}
	return p.reportLateWrites()
}

// serverState describes whether the victim's postmaster is running.
func (p *play) serverState() string {
	if _, err := p.cluster.Postmaster(p.victim); err != nil {
		return "has exited"
	}
	return "is still running"
}

// freezeLeases is the duration of a freeze, in lease TTLs.
const freezeLeases = 3

// freezeAgent suspends the primary's agent for three lease TTLs. Meanwhile, the guard stops the
// node's PostgreSQL server and another node takes over.
func (p *play) freezeAgent(ctx context.Context) error {
	return p.freeze(ctx, "the agent", p.cluster.FreezeAgent, p.cluster.ThawAgent)
}

// freezeNode suspends every process of the primary's node for three lease TTLs. When the processes
// resume, PostgreSQL still acts as the primary until the guard stops it. Sessions that were opened
// in advance measure how long that takes.
func (p *play) freezeNode(ctx context.Context) error {
	burst, err := workload.OpenBurst(ctx, p.cluster.Target(), p.victim, burstSessions)
	if err != nil {
		return err
	}
	defer burst.Close()
	return p.freeze(ctx, "all processes", p.cluster.FreezeNode, func(name string) error {
		return p.thaw(ctx, burst, name)
	})
}

// thaw resumes a frozen node and measures how long it keeps acknowledging writes.
func (p *play) thaw(ctx context.Context, burst *workload.Burst, name string) error {
	ctx, cancel := context.WithTimeout(ctx, p.timing.TTL)
	defer cancel()
	p.thawed = &thawed{at: p.Ledger.Now(), gone: never}
	began := time.Now()
	result, err := burst.Run(ctx, func() error { return p.cluster.ThawNode(name) })
	if err != nil {
		return err
	}
	err = testbed.Until(ctx, time.Millisecond, "the old primary to exit", func(context.Context) error {
		if _, err := p.cluster.Postmaster(name); err == nil {
			return errors.New("it is still running")
		}
		return nil
	})
	if err != nil {
		p.breakf("the resumed server of %s: %v", name, err)
	} else {
		p.thawed.gone = p.Ledger.Now()
	}
	p.thaws = &Thaw{
		Acknowledged: result.Acknowledged,
		WindowMS:     float64(result.Last.Microseconds()) / 1000,
		GoneMS:       float64(time.Since(began).Microseconds()) / 1000,
	}
	if p.mode != ModeAsync && result.Acknowledged > 0 {
		p.breakf("the resumed server of %s acknowledged %d writes without a quorum", name, result.Acknowledged)
	}
	p.sayf("%s", p.thaws)
	return nil
}

// thawed records when a frozen node resumed. Times are on the clock of the workload's ledger.
type thawed struct {
	at, gone time.Duration // gone is when its postmaster had exited
}

// never is later than any time in a ledger.
const never = time.Duration(1<<63 - 1)

// excuses reports whether a conflicting write is expected: in async mode, a resumed server can
// acknowledge writes before its guard stops it. Only a watchdog device can prevent such writes. A
// later write is a violation.
func (t *thawed) excuses(victim, mode string, c workload.Conflict) bool {
	if t == nil || mode != ModeAsync || t.gone == never {
		return false
	}
	return c.Entry.Node == victim && c.Entry.Done >= t.at && c.Entry.Done <= t.gone
}

func (p *play) freeze(ctx context.Context, what string, freeze, thaw func(string) error) error {
	if err := p.inject(what, "froze", freeze); err != nil {
		return err
	}
	frozen := time.Now()
	if err := p.awaitWrites(ctx); err != nil {
		return err
	}
	if err := timectx.Pause(ctx, freezeLeases*p.timing.TTL-time.Since(frozen)); err != nil {
		return err
	}
	p.sayf("resuming %s of %s; its PostgreSQL %s", what, p.victim, p.serverState())
	if err := p.comeBack(ctx, thaw); err != nil {
		return err
	}
	return p.reportLateWrites()
}

// hangAgent blocks the main loop of the primary's agent in a system call, while the rest of the
// process keeps renewing its locks. Nothing supervises the server then, so the node must detect the
// hang itself and give up leadership.
func (p *play) hangAgent(ctx context.Context) error {
	hang := func(name string) error { return p.cluster.HangAgent(ctx, name) }
	if err := p.inject("the agent loop", "blocked", hang); err != nil {
		return err
	}
	hung := time.Now()
	iteration := p.timing.TTL + p.timing.ElectionTimeout + p.timing.Observe + p.timing.Request
	lease := p.timing.TTL + p.servers.expiryDelay
	limit := iteration + lease + p.timing.ElectionTimeout
	bounded, cancel := context.WithTimeout(ctx, limit+hangGrace)
	defer cancel()
	_, err := p.cluster.AwaitLeader(bounded, p.victim)
	took := time.Since(hung)
	switch {
	case err != nil && bounded.Err() != nil && ctx.Err() == nil:
		p.breakf("%v", err)
	case err != nil:
		return err
	default:
		p.sayf("another node became the leader after %d ms; %s", took.Milliseconds(), p.Ledger.Counts())
	}
	if !p.cluster.AgentHangs(p.victim) {
		p.breakf("the agent of %s should still be hanging, but is not", p.victim)
	}
	p.hang = &Hang{DeposedMS: took.Milliseconds(), LimitMS: limit.Milliseconds()}
	if err := timectx.Pause(ctx, p.timing.TTL); err != nil {
		return err
	}
	p.sayf("resuming the agent of %s; its PostgreSQL %s", p.victim, p.serverState())
	if err := p.comeBack(ctx, p.cluster.WakeAgent); err != nil {
		return err
	}
	return p.reportLateWrites()
}

// reportLateWrites reports the writes that were sent to the former primary after the failover.
func (p *play) reportLateWrites() error {
	_, entries, err := workload.ReadLedger(p.LedgerPath)
	if err != nil {
		return err
	}
	acknowledged := 0
	late := workload.Late(entries, p.victim)
	for _, entry := range late {
		if entry.Outcome == workload.Acknowledged {
			acknowledged++
		}
	}
	p.sayf("%s received %d writes after the new primary's first commit, and acknowledged %d of them", p.victim, len(late), acknowledged)
	return nil
}

// restartAgent kills the primary's agent and restarts it before its lease expires. Clients must not
// notice: the same server continues in the same term.
func (p *play) restartAgent(ctx context.Context) error {
	before, err := p.view(ctx)
	if err != nil {
		return err
	}
	postmaster, err := p.cluster.Postmaster(p.victim)
	if err != nil {
		return err
	}
	if err := p.kill("the agent", p.cluster.KillAgent); err != nil {
		return err
	}
	if err := timectx.Pause(ctx, restartTime); err != nil {
		return err
	}
	if err := p.cluster.StartNode(p.victim); err != nil {
		return err
	}
	p.sayf("restarted the agent of %s", p.victim)
	if err := p.verifyLockKept(ctx, before); err != nil {
		return err
	}
	if p.lock.TermAfter != before.Term {
		p.breakf("the term changed from %d to %d", before.Term, p.lock.TermAfter)
	}
	switch now, err := p.cluster.Postmaster(p.victim); {
	case err != nil:
		p.breakf("%v", err)
	case now != postmaster:
		p.breakf("the postmaster of %s was restarted (PID %d, now %d)", p.victim, postmaster, now)
	}
	return p.awaitRejoined(ctx)
}
