package pgctl

import (
	"sync"

	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/pg"
)

// These are the kinds of copy, as reported in pg.Copying.How.
const (
	copyRewind  = "rewind"
	copyClone   = "clone"
	copyArchive = "archive"
)

// copyTracker tracks the progress of the current rewind or clone.
type copyTracker struct {
	mu  sync.Mutex
	now *pg.Copying // nil if there is none
}

func (p *copyTracker) current() (pg.Copying, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.now == nil {
		return pg.Copying{}, false
	}
	return *p.now, true
}

func (p *copyTracker) begin(now pg.Copying) (end func()) {
	set := func(now *pg.Copying) {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.now = now
	}
	set(&now)
	return func() { set(nil) }
}

// line updates the progress from one line of a tool's output.
func (p *copyTracker) line(text string) {
	if done, total, found := diagnose.CopyProgress(text); found {
		p.advance(done, total)
	}
}

// advance sets the progress in bytes.
func (p *copyTracker) advance(done, total uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.now != nil {
		p.now.Done = done
		p.now.Total = total
	}
}
