package pgctl

import (
	"regexp"
	"strconv"
	"sync"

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

// copyProgress matches the progress lines of pg_basebackup and pg_rewind, such as "1234/5678 kB
// (21%) copied".
var copyProgress = regexp.MustCompile(`^\s*(\d+)/(\d+) kB \(`)

// line updates the progress from one line of a tool's output.
func (p *copyTracker) line(text string) {
	found := copyProgress.FindStringSubmatch(text)
	if found == nil {
		return
	}
	done, errDone := strconv.ParseUint(found[1], 10, 50)
	total, errTotal := strconv.ParseUint(found[2], 10, 50)
	if errDone != nil || errTotal != nil {
		return
	}
	p.advance(done<<10, total<<10)
}

// advance sets the progress in bytes.
func (p *copyTracker) advance(done, total uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.now != nil {
		p.now.Done, p.now.Total = done, total
	}
}
