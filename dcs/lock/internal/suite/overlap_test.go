package suite_test

import (
	"context"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/internal/test/storefault"
)

// overlaps returns the cases in which two nodes compete for the lock while one or both lose their
// connection to the store. Their terms are compared in real time.
func overlaps() []lockCase {
	const meaning = "two holders can work at the same time."
	slow := [2]float64{0.9, 1.1}
	var cases []lockCase
	for _, tc := range []struct {
		name  string
		who   victim
		rates [2]float64
		usual storefault.Fault // applied before the fault
		then  func(storefault.Call) storefault.Fault
	}{
		{"HolderPartitioned", holder, [2]float64{1, 1}, storefault.Fault{}, storefault.Partitioned},
		{"ContenderPartitioned", contender, [2]float64{1, 1}, storefault.Fault{}, storefault.Partitioned},
		{"BothPartitioned", both, [2]float64{1, 1}, storefault.Fault{}, storefault.Partitioned},
		{"HolderHalfOpen", holder, [2]float64{1, 1}, storefault.Fault{}, storefault.HalfOpen},
		{"BothHalfOpen", both, [2]float64{1, 1}, storefault.Fault{}, storefault.HalfOpen},
		{"SlowReplies", holder, [2]float64{1, 1}, storefault.Fault{Reply: 800 * time.Millisecond}, storefault.Partitioned},
		{"SlowRequests", holder, [2]float64{1, 1}, storefault.Fault{Request: 800 * time.Millisecond}, storefault.Partitioned},
		{"SlowClock", holder, slow, storefault.Fault{}, storefault.Partitioned},
		{"SlowClockHalfOpen", holder, slow, storefault.Fault{}, storefault.HalfOpen},
		{"RenewalsLost", holder, [2]float64{1, 1}, storefault.Fault{}, func(c storefault.Call) storefault.Fault { return storefault.Fault{Lost: c.Kind == storefault.Renew} }},
		{"ProofsLost", holder, [2]float64{1, 1}, storefault.Fault{}, func(c storefault.Call) storefault.Fault { return storefault.Fault{Lost: c.Proves()} }},
	} {
		cases = append(cases, lockCase{"NoOverlap" + tc.name, meaning, func(b *lockBench) {
			noOverlap(b, tc.who, tc.rates, tc.usual, tc.then)
		}})
	}
	return cases
}

type victim int

const (
	holder victim = iota
	contender
	both
)

// competitor is a node that acquires the lock whenever it can and keeps it for as long as possible.
type competitor struct {
	name  string
	l     *lock.Locker
	f     *storefault.Store
	usual storefault.Fault
	seen  *termLog
}

// observedTerm is a period, in real time, during which a node held the lock. Its last field is the
// latest time at which the lease was known to be valid. Scheduling delays can only shorten an
// observed term, so a busy host causes no false alarms.
type observedTerm struct {
	by          *competitor
	token       dcs.Revision
	begin, last time.Time
	over        bool
}

// termLog records and checks terms.
type termLog struct {
	mu    sync.Mutex
	terms []*observedTerm
}

func (s *termLog) begin(by *competitor, token dcs.Revision) *observedTerm {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	term := &observedTerm{by: by, token: token, begin: now, last: now}
	s.terms = append(s.terms, term)
	return term
}

// markValid records that the lease was valid at the given time.
func (s *termLog) markValid(term *observedTerm, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	term.last = at
}

func (s *termLog) end(term *observedTerm) {
	s.mu.Lock()
	defer s.mu.Unlock()
	term.over = true
}

func (s *termLog) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.terms)
}

// newest returns the holder of the last term and whether that term has ended.
func (s *termLog) newest() (*competitor, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	term := s.terms[len(s.terms)-1]
	return term.by, term.over
}

// requireOrder fails the test if a term started before a term with a smaller token ended.
func (s *termLog) requireOrder(b *lockBench) {
	b.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, earlier := range s.terms {
		for _, later := range s.terms {
			if later.token <= earlier.token {
				continue
			}
			require.Falsef(b.t, later.begin.Before(earlier.last), "%s held the lock (token %d) while %s still did (token %d), for %s",
				later.by.name, later.token, earlier.by.name, earlier.token, earlier.last.Sub(later.begin))
		}
	}
}

func (c *competitor) compete(ctx context.Context, key string) {
	for ctx.Err() == nil {
		lease, err := c.l.Acquire(ctx, key, []byte(c.name))
		if err != nil {
			continue
		}
		term := c.seen.begin(c, lease.Token())
		for ctx.Err() == nil {
			at := time.Now()
			if lease.Check() != nil {
				break
			}
			c.seen.markValid(term, at)
			timer := time.NewTimer(5 * time.Millisecond)
			select {
			case <-timer.C:
			case <-ctx.Done():
			}
		}
		c.seen.end(term)
		_ = lease.Release(context.WithoutCancel(ctx)) // on failure the lock expires
	}
}

// heal removes the fault.
func (c *competitor) heal() { c.f.SetRule(func(storefault.Call) storefault.Fault { return c.usual }) }

func noOverlap(b *lockBench, who victim, rates [2]float64, usual storefault.Fault, fault func(storefault.Call) storefault.Fault) {
	seen := &termLog{}
	ctx, cancel := context.WithCancel(b.ctx)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	nodes := make([]*competitor, 2)
	for i, name := range []string{"a", "b"} {
		clk := newRatedClock(rates[i])
		l, f := b.node(shortTTL, func(cfg *lock.LockerConfig) {
			cfg.Clock = clk
			if rates[i] != 1 {
				cfg.MaxDrift, cfg.Margin = 0.1, time.Second/2
			}
		})
		nodes[i] = &competitor{name: name, l: l, f: f, usual: usual, seen: seen}
		nodes[i].heal()
		wg.Go(func() { nodes[i].compete(ctx, b.key) })
		b.until("a holds the lock", func() bool { return seen.count() > 0 })
	}
	for range 2 {
		forceHandover(b, seen, nodes, who, fault)
	}
	cancel()
	wg.Wait()
	seen.requireOrder(b)
	require.GreaterOrEqual(b.t, seen.count(), 3)
}

// forceHandover injects the fault and waits for a new term.
func forceHandover(b *lockBench, seen *termLog, nodes []*competitor, who victim, fault func(storefault.Call) storefault.Fault) {
	b.t.Helper()
	terms := seen.count()
	holding, _ := seen.newest()
	other := nodes[0]
	if other == holding {
		other = nodes[1]
	}
	renewals := func(n int) {
		until := holding.f.Count(storefault.Renew) + n
		b.until("the holder has renewed", func() bool { return holding.f.Count(storefault.Renew) >= until || seen.count() > terms })
	}
	over := func() bool {
		_, over := seen.newest()
		return over || seen.count() > terms
	}
	renewals(1)
	if who != holder {
		other.f.SetRule(fault)
		renewals(1)
	}
	holding.f.SetRule(fault)
	if who != holder {
		b.until("the holder's lease ends", over)
		other.heal()
	}
	if who == both {
		holding.heal()
	}
	b.until("the lock changes hands", func() bool { return seen.count() > terms })
	holding.heal()
}
