package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/test/workload"
)

const (
	redrawInterval = 200 * time.Millisecond // on a terminal
	plainInterval  = time.Second            // between status lines without a terminal
	eventLines     = 8
)

// live is the state of the interactive demo.
type live struct {
	*stage
	out         io.Writer
	terminal    bool
	killed      string // the node that is restarted when the user presses r
	first       string // the initial leader
	leader      string // the last leader seen
	storeDown   bool   // the store has been killed
	haproxyDown bool   // HAProxy has been stopped
	seen        clusterview.View
	moving      chan error // the result of the running switchover, or nil
	starting    chan error // the result of starting the store, or nil
	gaps        int        // the number of outages already reported
	printed     int        // the number of events already printed without a terminal
	before      workload.Counts
	at          time.Time
}

// runLive shows the cluster until the user presses q or ctx is canceled, and then verifies the
// acknowledged writes.
func runLive(ctx context.Context, o Options) (Result, error) {
	result := Result{Scenario: "live", Verdict: workload.VerdictError}
	starting, cancel := context.WithTimeoutCause(ctx, setUpTime, errors.New("timed out waiting for the cluster to become healthy"))
	defer cancel()
	s, err := setUp(starting, o)
	if err != nil {
		return result, err
	}
	l := &live{stage: s, out: o.Stdout, at: time.Now()}
	if err = l.begin(starting); err == nil {
		err = l.watch(ctx, o)
	}
	s.events = nil // The live view has been closed.
	if err == nil {
		// Verify the writes even after an interrupt.
		result, err = l.end(context.WithoutCancel(ctx), result.Scenario)
	} else if ctx.Err() == nil {
		s.logs()
	}
	keep := o.Keep && !result.OK()
	if keep {
		s.sayf("files are kept in %s", s.dir)
	}
	if err = errors.Join(err, s.tearDown(keep)); err != nil {
		return result, err
	}
	return result, result.write(o.Stdout, false)
}

func (l *live) begin(ctx context.Context) error {
	view, err := l.awaitCluster(ctx)
	if err != nil {
		return err
	}
	l.first = view.Leader
	l.leader = view.Leader
	return l.startWorkload(ctx)
}

// end stops the clients and verifies their acknowledged writes.
func (l *live) end(ctx context.Context, scenario string) (Result, error) {
	p := &play{stage: l.stage, victim: l.first}
	now, cancel := context.WithTimeout(ctx, time.Second)
	_, err := l.awaitHealthy(now)
	cancel()
	p.rejoined = err == nil
	if err := l.StopClients(); err != nil {
		return Result{Scenario: scenario, Verdict: workload.VerdictError}, err
	}
	return p.evaluate(ctx, scenario)
}

// watch draws the live view and handles key presses.
func (l *live) watch(ctx context.Context, o Options) error {
	keys := make(chan byte)
	every := plainInterval
	file, isFile := o.Stdout.(*os.File)
	if isFile && term.IsTerminal(int(file.Fd())) && term.IsTerminal(int(o.Stdin.Fd())) {
		restore, err := openTerminal(o.Stdin, file)
		if err != nil {
			return err
		}
		defer restore()
		l.terminal = true
		every = redrawInterval
		go readKeys(ctx, o.Stdin, keys) // runs until the process exits, because a terminal read cannot be canceled
	}
	l.events = &events{most: eventLines}
	l.sayf("%s is the primary", l.leader)
	tick := time.NewTicker(every)
	defer tick.Stop()
	ctx, cancel := context.WithCancel(ctx)
	defer l.awaitPending(cancel)
	for {
		l.draw(ctx)
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil
		case err := <-l.moving:
			l.reportSwitchover(err)
		case err := <-l.starting:
			l.reportStoreStart(err)
		case key := <-keys:
			if key == 'q' || key == interrupt {
				return nil
			}
			l.handleKey(ctx, key)
		}
	}
}

// interrupt is the byte that Ctrl-C sends in raw mode.
const interrupt = 3

// openTerminal switches the terminal to raw mode and to the alternate screen.
func openTerminal(in, out *os.File) (restore func(), err error) {
	fd := int(in.Fd())
	before, err := term.MakeRaw(fd)
	if err != nil {
		return nil, fmt.Errorf("could not set up the terminal: %w", err)
	}
	_, _ = io.WriteString(out, "\x1b[?1049h\x1b[?25l") // alternate screen, hidden cursor
	return func() {
		_, _ = io.WriteString(out, "\x1b[?25h\x1b[?1049l")
		_ = term.Restore(fd, before) // best effort
	}, nil
}

func readKeys(ctx context.Context, in io.Reader, keys chan<- byte) {
	key := make([]byte, 1)
	for {
		if n, err := in.Read(key); err != nil || n == 0 {
			return
		}
		select {
		case keys <- key[0]:
		case <-ctx.Done():
			return
		}
	}
}

// handleKey performs the action for a key.
func (l *live) handleKey(ctx context.Context, key byte) {
	var err error
	switch key {
	case 'p':
		if err = l.cluster.KillPostmaster(l.leader); err == nil {
			l.sayf("killed the postmaster of %s", l.leader)
		}
	case 'n':
		err = l.killLeader("all processes", l.cluster.KillNode)
	case 'a':
		err = l.killLeader("the agent", l.cluster.KillAgent)
	case 'r':
		if l.killed == "" {
			l.sayf("no node is down")
			return
		}
		if err = l.cluster.StartNode(l.killed); err == nil {
			l.sayf("restarted %s", l.killed)
			l.killed = ""
		}
	case 's':
		l.startSwitchover(ctx)
	case 'd':
		err = l.toggleStore(ctx)
	case 'h':
		err = l.toggleHAProxy(ctx)
	}
	if err != nil {
		l.sayf("%v", err)
	}
}

// killLeader applies the kill function to the leader's node. It remembers the node, so that the
// user can restart it by pressing the "r" key.
func (l *live) killLeader(what string, kill func(string) error) error {
	if l.killed != "" {
		l.sayf("%s is already down; press r to restart it", l.killed)
		return nil
	}
	if err := kill(l.leader); err != nil {
		return err
	}
	l.killed = l.leader
	l.sayf("killed %s of %s", what, l.leader)
	return nil
}

// toggleStore kills or restarts the store's servers. It does not wait for them to become ready.
func (l *live) toggleStore(ctx context.Context) error {
	switch {
	case l.starting != nil:
		l.sayf("%s is still starting", l.servers.Title())
		return nil
	case l.storeDown:
		starting := make(chan error, 1)
		l.starting = starting
		go func() { starting <- l.servers.Start(ctx) }() // watch or awaitPending receives the result.
		l.sayf("restarting %s", l.servers.Title())
		return nil
	}
	if err := l.servers.Kill(); err != nil {
		return err
	}
	l.storeDown = true
	l.sayf("killed %s; press d to restart it", l.servers.Title())
	return nil
}

// toggleHAProxy stops or restarts the load balancer.
func (l *live) toggleHAProxy(ctx context.Context) error {
	if l.haproxy == nil {
		l.sayf("HAProxy is not in use; start the demo with --haproxy")
		return nil
	}
	do := func(context.Context) error { return l.haproxy.Stop() }
	says := "stopped HAProxy; press h to restart it"
	if l.haproxyDown {
		do = l.haproxy.Start
		says = "restarted HAProxy"
	}
	if err := do(ctx); err != nil {
		return err
	}
	l.haproxyDown = !l.haproxyDown
	l.sayf("%s", says)
	return nil
}

func (l *live) reportStoreStart(err error) {
	l.starting = nil
	if err != nil {
		l.sayf("%v", err)
		return
	}
	l.storeDown = false
	l.sayf("%s is available again", l.servers.Title())
}

// startSwitchover requests a switchover in the background.
func (l *live) startSwitchover(ctx context.Context) {
	if l.moving != nil {
		l.sayf("a switchover is already in progress")
		return
	}
	l.sayf("running pghad switchover")
	moving := make(chan error, 1)
	l.moving = moving
	go func() { // watch or awaitPending receives the result.
		_, err := l.cluster.Command(ctx, "switchover", "--yes")
		moving <- err
	}()
}

func (l *live) reportSwitchover(err error) {
	l.moving = nil
	if err != nil {
		l.sayf("%v", err)
		return
	}
	l.sayf("switchover completed")
}

// awaitPending cancels the background operations and waits for them.
func (l *live) awaitPending(cancel context.CancelFunc) {
	cancel()
	if l.moving != nil {
		l.reportSwitchover(<-l.moving)
	}
	if l.starting != nil {
		l.reportStoreStart(<-l.starting)
	}
}

// draw takes a snapshot of the cluster and displays it.
func (l *live) draw(ctx context.Context) {
	p := l.snapshot(ctx)
	lines := p.lines()
	if l.terminal {
		keys := keysLine
		if l.haproxy != nil {
			keys += haproxyKey
		}
		lines = append(lines, "", keys)
		// Move the cursor home, and clear the rest of each line and of the screen.
		_, _ = io.WriteString(l.out, "\x1b[H"+strings.Join(lines, "\x1b[K\r\n")+"\x1b[K\x1b[J")
		return
	}
	kept, total := l.events.last()
	for _, line := range kept[max(0, len(kept)-(total-l.printed)):] {
		_, _ = fmt.Fprintln(l.out, line)
	}
	l.printed = total
	_, _ = fmt.Fprintf(l.out, "%6.2fs  leader %s, %s, %.0f rows/s, current outage %s, longest %s\n", time.Since(l.began).Seconds(),
		l.leader, p.Counts, p.Rate, milliseconds(p.Open), milliseconds(p.Longest))
}

// snapshot collects the data for the live view and reports changes since the last call as events.
func (l *live) snapshot(ctx context.Context) picture {
	view, stale := l.records(ctx)
	if view.Leader != "" && view.Term > 0 && view.Leader != l.leader {
		l.sayf("%s is the primary (timeline %d)", view.Leader, view.Timeline)
		l.leader = view.Leader
	}
	gaps := l.Writers.Gaps().All()
	for _, gap := range gaps[l.gaps:] {
		l.sayf("writes were interrupted for %s", milliseconds(gap.Length()))
	}
	l.gaps = len(gaps)
	now := time.Now()
	counts := l.Ledger.Counts()
	p := picture{
		View: view, Stale: stale, Looks: l.looker.Look(ctx), Down: make(map[string]bool), Counts: counts,
		Open: l.Writers.Gaps().Open(l.Ledger.Now()), Longest: l.Writers.Gaps().Longest(0).Length(),
	}
	if passed := now.Sub(l.at).Seconds(); passed > 0 {
		p.Rate = float64(counts.Acknowledged-l.before.Acknowledged) / passed
	}
	l.at = now
	l.before = counts
	for _, name := range l.cluster.Names() {
		p.Down[name] = !l.cluster.AgentRuns(name)
	}
	p.Events, _ = l.events.last()
	return p
}

// records returns the cluster's records, or the last known ones while the store is unavailable.
func (l *live) records(ctx context.Context) (view clusterview.View, stale bool) {
	if l.storeDown {
		return l.seen, true // A request would block for a second.
	}
	view, err := l.view(ctx)
	if err != nil {
		return l.seen, true
	}
	l.seen = view
	return view, false
}
