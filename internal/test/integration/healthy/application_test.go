package healthy_test

import (
	"context"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	commitInterval = time.Second
	commitTimeout  = 5 * time.Second
)

// application commits one row at a time, each in a new session, on whichever server accepts it.
type application struct {
	load workload.WALLoad

	mu      sync.Mutex // guards commits
	commits []commit
}

type commit struct {
	server              string
	began, acknowledged time.Time
}

// writeTo commits on one server until ctx is done. To save CPU time, it leaves the server alone
// while another one accepts writes.
func (a *application) writeTo(ctx context.Context, server string, login *pgconn.Config) {
	for timectx.Pause(ctx, commitInterval) == nil {
		if last := a.last(); last.server != server && time.Since(last.acknowledged) < 2*commitInterval {
			continue
		}
		began := time.Now()
		attempt, cancel := context.WithTimeout(ctx, commitTimeout)
		if a.load.Commit(attempt, login) == nil {
			a.mu.Lock()
			a.commits = append(a.commits, commit{server, began, time.Now()})
			a.mu.Unlock()
		}
		cancel()
	}
}

func (a *application) last() commit {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.commits) == 0 {
		return commit{}
	}
	return a.commits[len(a.commits)-1]
}

// commitsSince returns when the sessions that began after start committed, relative to start.
func (a *application) commitsSince(start time.Time) (times []time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.commits {
		if c.began.After(start) {
			times = append(times, c.acknowledged.Sub(start))
		}
	}
	return times
}

// gapsSince returns the pauses between the commits, relative to start, that its own pace does not explain.
func (a *application) gapsSince(start time.Time) (gaps []workload.Gap) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for i := 1; i < len(a.commits); i++ {
		gap := workload.Gap{From: a.commits[i-1].acknowledged.Sub(start), To: a.commits[i].acknowledged.Sub(start)}
		if gap.To > 0 && gap.Length() > 2*commitInterval {
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

// watch updates a period until done returns true. If an outage that a rule limits is in progress
// then, it continues until the outage ends or is clearly too long.
func (a *application) watch(ctx context.Context, p *period, start time.Time, done func() bool) error {
	for {
		p.commits = a.commitsSince(start)
		p.length = time.Since(start)
		silence, limited := p.length, p.mustResume || p.serving
		if n := len(p.commits); n > 0 {
			silence, limited = p.length-p.commits[n-1], true
		}
		if done() && (!limited || silence < 2*commitInterval || silence > max(outageLimit(), 2*bound)) {
			return nil
		}
		if err := timectx.Pause(ctx, pollInterval); err != nil {
			return err
		}
	}
}
