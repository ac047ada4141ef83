package main

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// Node states as seen by a client.
const (
	statePrimary      = "primary"
	stateStreaming    = "streaming" // a standby that is receiving WAL
	stateWaiting      = "waiting"   // a standby that is not receiving WAL
	stateUnresponsive = "silent"    // the node does not respond
)

// span is an interval during which a node was in one state.
type span struct {
	From, To time.Duration
	State    string
}

// termStart is the start of a term.
type termStart struct {
	At    time.Duration // when it was observed
	Node  string
	Term  uint64
	Cause stored.Cause
}

// observer polls the nodes and the store throughout a run, for the report's timeline.
type observer struct {
	env    *environment
	looker *workload.Looker
	now    func() time.Duration

	mu         sync.Mutex
	nodes      map[string][]span
	termStarts []termStart
	outages    []workload.Gap // those that pghad has reported, which it keeps only for recent terms
	lastOutage time.Time      // when the last of them ended
}

const pollInterval = 200 * time.Millisecond

// watch polls until ctx is done.
func (o *observer) watch(ctx context.Context) {
	var both sync.WaitGroup
	both.Go(func() {
		for ctx.Err() == nil {
			began := o.now()
			o.see(began, o.looker.Look(ctx))
			pause(ctx, pollInterval)
		}
	})
	both.Go(func() {
		for ctx.Err() == nil {
			if records, err := o.env.records(ctx); err == nil {
				o.read(records)
			}
			pause(ctx, pollInterval)
		}
	})
	both.Wait()
}

func stateOf(look workload.Look) string {
	switch {
	case look.Err != "":
		return stateUnresponsive
	case look.Primary:
		return statePrimary
	case look.Receiving:
		return stateStreaming
	default:
		return stateWaiting
	}
}

func (o *observer) see(at time.Duration, looks []workload.Look) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, look := range looks {
		spans, state := o.nodes[look.Node], stateOf(look)
		if last := len(spans) - 1; last >= 0 {
			spans[last].To = at
			if spans[last].State == state {
				continue
			}
		}
		o.nodes[look.Node] = append(spans, span{From: at, To: at, State: state})
	}
}

func (o *observer) read(records stored.Cluster) {
	term, err := records.InOffice()
	o.mu.Lock()
	defer o.mu.Unlock()
	start := time.Now().Add(-o.now())
	for _, t := range records.HistoryWithOutages() {
		for _, outage := range t.Outages {
			if outage.To.After(o.lastOutage) {
				o.lastOutage = outage.To
				o.outages = append(o.outages, workload.Gap{From: outage.From.Sub(start), To: outage.To.Sub(start)})
			}
		}
	}
	if err == nil && (len(o.termStarts) == 0 || o.termStarts[len(o.termStarts)-1].Term < term.ID) {
		o.termStarts = append(o.termStarts, termStart{At: o.now(), Node: term.Primary, Term: term.ID, Cause: term.Cause})
		if len(o.termStarts) > 1 {
			o.env.logf("%s is the leader: term %d, %s", term.Primary, term.ID, term.Cause)
		}
	}
}

// seen returns the observations so far.
func (o *observer) seen() (nodes map[string][]span, termStarts []termStart) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return maps.Clone(o.nodes), slices.Clone(o.termStarts)
}

// pause waits for d or until ctx is done. Callers check ctx themselves.
func pause(ctx context.Context, d time.Duration) { _ = timectx.Pause(ctx, d) }
