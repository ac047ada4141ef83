package demo

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// setUpTime limits the initial startup of the cluster. It is generous, because slow startup on
	// a loaded host is not a failure of the cluster.
	setUpTime = 2 * time.Minute
	// scriptTime is the time limit of most scripts.
	scriptTime = 50 * time.Second
	// checkTime limits the final verification.
	checkTime = 6 * time.Second
)

// errStuck is the cancellation cause when a script exceeds its time limit.
var errStuck = errors.New("the script timed out")

// script is a fault scenario.
type script struct {
	play func(*play, context.Context) error
	// limit is the default of Options.Limit.
	limit time.Duration
	// noErrors is true if every write must succeed.
	noErrors bool
	// haproxy is true if the script requires Options.HAProxy.
	haproxy bool
}

// scripts holds the scripts by name.
var scripts = map[string]script{
	"kill-postmaster": {play: (*play).killPostmaster, limit: scriptTime},
	"kill-node":       {play: (*play).killNode, limit: scriptTime},
	"rejoin":          {play: (*play).rejoin, limit: scriptTime},
	"switchover":      {play: (*play).switchover, limit: 2 * scriptTime},
	"routes":          {play: (*play).compareRoutes, limit: 4 * scriptTime},
	"dcs-outage":      {play: (*play).dcsOutage, limit: 2 * scriptTime, noErrors: true},
	"dcs-freeze":      {play: (*play).dcsFreeze, limit: 2 * scriptTime, noErrors: true},
	"kill-agent":      {play: (*play).killAgent, limit: 2 * scriptTime},
	"freeze-agent":    {play: (*play).freezeAgent, limit: 2 * scriptTime},
	"hang-agent":      {play: (*play).hangAgent, limit: 3 * scriptTime},
	"freeze-node":     {play: (*play).freezeNode, limit: 2 * scriptTime},
	"restart-agent":   {play: (*play).restartAgent, limit: scriptTime, noErrors: true},
	"stop-replica":    {play: (*play).stopReplica, limit: scriptTime},
	"stop-leader":     {play: (*play).stopLeader, limit: scriptTime},
	"stop-store":      {play: (*play).stopStore, limit: 2 * scriptTime},
	"stop-haproxy":    {play: (*play).stopHAProxy, limit: scriptTime, haproxy: true},
	"stop-each":       {play: (*play).stopEach, limit: 4 * scriptTime, haproxy: true},
}

// planted maps each deliberate failure (see Options.Sabotage) to the verdict that it must produce.
var planted = map[string]workload.Verdict{
	SabotageLose:       workload.VerdictLost,
	SabotageTwoWriters: workload.VerdictTwoWriters,
	SabotageFailWrite:  workload.VerdictBroken,
}

// Scripts returns the valid values of Options.Script.
func Scripts() []string { return slices.Sorted(maps.Keys(scripts)) }

// NeedsHAProxy reports whether a script requires Options.HAProxy.
func NeedsHAProxy(script string) bool { return scripts[script].haproxy }

// play is the state of one run of a script.
type play struct {
	*stage
	victim   string        // the node that the fault targets
	fault    time.Duration // the time of the fault, in ledger time
	noErrors bool          // no write may fail
	quick    bool          // use shorter waits
	rejoined bool
	stuck    bool // the script timed out

	switchovers []Switchover
	routes      []RouteEvent
	lock        *Lock
	hang        *Hang
	thawed      *thawed
	thaws       *Thaw
	stops       []stopped
	broken      []string // the expectations that were not met
}

// breakf records and prints an expectation that was not met.
func (p *play) breakf(format string, args ...any) {
	sentence := fmt.Sprintf(format, args...)
	p.broken = append(p.broken, sentence)
	p.sayf("broken: %s", sentence)
}

// playScript sets up a cluster, runs the script, verifies the data and cleans up. An error means
// that the demo itself failed; a failure of the cluster is reported in the result.
func playScript(ctx context.Context, o Options) (Result, error) {
	result := Result{Scenario: o.Script, Verdict: workload.VerdictError}
	starting, cancel := context.WithTimeoutCause(ctx, max(o.Limit, setUpTime), errStuck)
	defer cancel()
	s, err := setUp(starting, o)
	if err != nil {
		return result, err
	}
	p := &play{stage: s, noErrors: scripts[o.Script].noErrors, quick: o.Quick}
	if err = p.begin(starting); err == nil {
		timed, cancel := context.WithTimeoutCause(ctx, o.Limit, errStuck)
		defer cancel()
		err = p.perform(timed, o)
	}
	if errors.Is(err, errStuck) {
		p.sayf("stuck: %v", err)
		p.stuck = true
		err = p.StopClients()
	}
	if err == nil {
		result, err = p.evaluate(ctx, o.Script)
	}
	if !result.OK() && result.Verdict != planted[o.Sabotage] && ctx.Err() == nil {
		s.logs()
	}
	keep := o.Keep && !result.OK()
	if keep {
		s.sayf("files are kept in %s", s.dir)
	}
	if down := s.tearDown(keep); down != nil {
		result.Verdict = workload.VerdictError
		err = errors.Join(err, down)
	}
	return result, err
}

// sabotage injects the deliberate failures (see Options.Sabotage) that must precede the script's
// fault.
func (p *play) sabotage(ctx context.Context, o Options) error {
	switch o.Sabotage {
	case SabotageTwoWriters:
		var err error
		if p.twin, err = p.cluster.PlantWriter(ctx, p.victim, p.Pinned, p.LedgerPath); err == nil {
			p.sayf("sabotage: a copy of %s now accepts writes", p.victim)
		}
		return err
	case SabotageFailWrite:
		p.sayf("sabotage: terminating all client sessions on %s", p.victim)
		return p.cluster.EndSessions(ctx, p.victim)
	}
	return nil
}

// begin waits until the cluster is ready for the script.
func (p *play) begin(ctx context.Context) error {
	view, err := p.awaitCluster(ctx)
	if err != nil {
		return err
	}
	p.victim = view.Leader
	p.sayf("%s is the primary (timeline %d), and the other nodes are streaming", view.Leader, view.Timeline)
	return nil
}

// perform starts the clients, runs the script and stops the clients.
func (p *play) perform(ctx context.Context, o Options) error {
	if err := p.startWorkload(ctx); err != nil {
		return err
	}
	// The random delay keeps the phase of the nodes' timers from biasing the measurement.
	if err := timectx.Pause(ctx, p.steady()+rand.N(p.timing.RenewEvery)); err != nil {
		return err
	}
	if err := p.sabotage(ctx, o); err != nil {
		return err
	}
	p.sayf("%s so far", p.Ledger.Counts())
	if err := scripts[o.Script].play(p, ctx); err != nil {
		return err
	}
	if err := timectx.Pause(ctx, p.steady()); err != nil {
		return err
	}
	if err := p.StopClients(); err != nil {
		return err
	}
	if o.Sabotage == SabotageLose {
		ids, err := workload.Lose(ctx, p.cluster.Target(), p.LedgerPath, 3)
		if err != nil {
			return err
		}
		p.sayf("sabotage: deleted the acknowledged rows %v", ids)
	}
	return nil
}

func (p *play) killPostmaster(ctx context.Context) error {
	if err := p.kill("the postmaster", p.cluster.KillPostmaster); err != nil {
		return err
	}
	if err := p.awaitWrites(ctx); err != nil {
		return err
	}
	return p.awaitRejoined(ctx)
}

func (p *play) killNode(ctx context.Context) error {
	if err := p.kill("all processes", p.cluster.KillNode); err != nil {
		return err
	}
	return p.awaitWrites(ctx)
}

func (p *play) rejoin(ctx context.Context) error {
	if err := p.killNode(ctx); err != nil {
		return err
	}
	if err := timectx.Pause(ctx, time.Second); err != nil { // Let the new primary write rows that the old one lacks.
		return err
	}
	p.sayf("restarting %s", p.victim)
	return p.bringBack(ctx)
}

// bringBack restarts the victim's agent and waits until the node has rejoined.
func (p *play) bringBack(ctx context.Context) error {
	return p.comeBack(ctx, p.cluster.StartNode)
}

// comeBack calls the resume function for the node that the fault targeted, and waits until that
// node has rejoined.
func (p *play) comeBack(ctx context.Context, resume func(string) error) error {
	traces, err := p.cluster.Traces(p.victim)
	if err != nil {
		return err
	}
	if err := resume(p.victim); err != nil {
		return err
	}
	if err := p.awaitRejoined(ctx); err != nil {
		return err
	}
	back, err := traces.Comeback()
	if err != nil {
		return err
	}
	p.sayf("%s rejoined by: %s", p.victim, back)
	return nil
}

// kill applies a fault that sends SIGKILL to processes of the primary.
func (p *play) kill(what string, do func(string) error) error { return p.inject(what, "killed", do) }

// inject applies a fault to the primary and reports it.
func (p *play) inject(what, how string, do func(string) error) error {
	p.fault = p.Ledger.Now()
	if err := do(p.victim); err != nil {
		return err
	}
	p.sayf("%s %s of %s", how, what, p.victim)
	return nil
}

// awaitWrites waits until the clients can write again after the fault.
func (p *play) awaitWrites(ctx context.Context) error {
	if err := p.AwaitResumed(ctx, p.fault); err != nil {
		return err
	}
	p.sayf("writes resumed after %d ms", p.Writers.Gaps().Longest(p.fault).Length().Milliseconds())
	return nil
}

// awaitRejoined waits until the victim has rejoined and the cluster is healthy.
func (p *play) awaitRejoined(ctx context.Context) error {
	view, err := p.awaitHealthy(ctx)
	if err != nil {
		return err
	}
	p.rejoined = true
	p.sayf("the cluster is healthy: %s is the primary (timeline %d)", view.Leader, view.Timeline)
	return nil
}

// steady returns the duration of undisturbed load before and after a fault.
func (p *play) steady() time.Duration {
	if p.quick {
		return time.Second
	}
	return 2 * time.Second
}

// evaluate verifies the data and the script's expectations. If the script timed out, it verifies as
// much as it can. The clients must have stopped.
func (p *play) evaluate(ctx context.Context, scenario string) (Result, error) {
	result := Result{
		Scenario:    scenario,
		Rejoined:    p.rejoined,
		Switchovers: p.switchovers,
		Routes:      p.routes,
		Lock:        p.lock,
		Hang:        p.hang,
		Thaw:        p.thaws,
		Verdict:     workload.VerdictError,
	}
	if p.Writers == nil {
		result.Verdict = workload.VerdictStuck
		return result, nil
	}
	result.OutageMS = p.Writers.Gaps().Longest(p.fault).Length().Milliseconds()
	counts := p.Ledger.Counts()
	result.Acknowledged = counts.Acknowledged
	result.Failed = counts.Failed
	result.Unknown = counts.Unknown
	if p.noErrors {
		if err := p.breakUnacknowledged(counts); err != nil {
			return result, err
		}
	}
	result.Broken = p.broken
	report, leaderless, err := p.check(ctx)
	report.Conflicts = slices.DeleteFunc(report.Conflicts, func(c workload.Conflict) bool {
		return p.thawed.excuses(p.victim, p.mode, c)
	})
	result.Lost = len(report.LostIDs())
	result.TwoWriters = len(report.Conflicts)
	if report.Primary != p.victim {
		result.Promoted = report.Primary
	}
	p.explain(report)
	if noticed, unread := p.notices(report.LostIDs()); unread == nil {
		result.Notices = noticed
	} else if err == nil {
		err = unread
	}
	if err != nil {
		p.sayf("verification failed: %v", err)
		return result, fmt.Errorf("could not verify the data: %w", err)
	}
	rows := report.Verdict()
	if rows == workload.VerdictLost && p.mode == ModeAsync {
		rows = workload.VerdictOK // Async mode may lose rows; the result reports how many.
	}
	result.Verdict = verdict(rows, p.stuck || leaderless, p.broken)
	return result, nil
}

// verdict returns the most severe finding. Problems with the rows take precedence.
func verdict(rows workload.Verdict, stuck bool, broken []string) workload.Verdict {
	switch {
	case rows != workload.VerdictOK:
		return rows
	case stuck:
		return workload.VerdictStuck
	case len(broken) > 0:
		return workload.VerdictBroken
	default:
		return workload.VerdictOK
	}
}

// check compares the acknowledged writes in the ledger with the rows on every node. The leaderless
// result is true if there is no primary.
func (p *play) check(ctx context.Context) (report workload.Report, leaderless bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, checkTime)
	defer cancel()
	primary := ""
	if view, err := p.view(ctx); err == nil {
		primary = view.Leader
	}
	report, err = workload.Check(ctx, workload.CheckConfig{
		Ledger: p.LedgerPath, Target: p.cluster.Target(), Primary: primary, CatchUp: checkTime / 2,
	})
	if errors.Is(err, workload.ErrNoPrimary) {
		p.sayf("verification is incomplete: %v", err)
		return report, true, nil
	}
	return report, false, err
}

// breakUnacknowledged records an unmet expectation if any write was not acknowledged.
func (p *play) breakUnacknowledged(counts workload.Counts) error {
	if counts.Failed+counts.Unknown == 0 {
		return nil
	}
	_, entries, err := workload.ReadLedger(p.LedgerPath)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(entries, func(e workload.Entry) bool { return e.Outcome != workload.Acknowledged })
	if at < 0 {
		return errors.New("the ledger contains fewer unacknowledged writes than were counted")
	}
	first := entries[at]
	p.breakf("%d writes failed and %d had an unknown outcome; the first was id %d from %s on %s, sent %d ms after the fault: %s",
		counts.Failed, counts.Unknown, first.ID, first.Writer, first.Node, (first.Sent - p.fault).Milliseconds(), first.Reason)
	return nil
}

// explain prints the findings of the verification.
func (p *play) explain(report workload.Report) {
	p.sayf("%d acknowledged, %d unknown, %d failed; the primary is %q; nodes not checked: %v",
		report.Acknowledged, report.Unknown, report.Failed, report.Primary, report.Absent)
	const most = 3
	for i, conflict := range report.Conflicts {
		if i == most {
			p.sayf("... and %d more", len(report.Conflicts)-most)
			break
		}
		p.sayf("two writers: %s", conflict)
	}
	for i, loss := range report.Lost {
		if i == most {
			p.sayf("... and %d more", len(report.Lost)-most)
			break
		}
		p.sayf("lost: id %d is missing on %s", loss.ID, loss.Node)
	}
	if len(report.Resurrected) > 0 {
		p.sayf("rows exist although their writes were reported as failed: %v", report.Resurrected)
	}
	if len(report.Behind) > 0 {
		p.sayf("standbys that did not catch up: %v", report.Behind)
	}
}
