package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/internal/test/workload"
	"github.com/pghad/pghad/internal/timectx"
)

// play is one run of a scenario on one cluster.
type play struct {
	*cluster
	testbed.Load

	visitors       *workload.Writers // they connect for each row; nil unless the cluster is untidy
	leader         string            // the node that the fault is injected into
	fault          time.Duration     // time of the fault on the ledger's clock
	outageRecorded bool
	result         *measured
}

// perform starts the clients, runs a scenario, and records what the clients observed.
func (p *play) perform(ctx context.Context, s scenario, every time.Duration) (err error) {
	if p.leader, err = p.awaitReady(ctx); err != nil {
		return err
	}
	if err := p.OpenLedger(filepath.Join(p.dir, "ledger")); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, p.Ledger.Close(), os.Remove(p.LedgerPath)) }()
	err = p.StartClients(workload.WritersConfig{Target: p.target(), Every: every}, workload.PinnedConfig{Target: p.target(), Every: everyPinned})
	if err == nil && p.untidy {
		p.visitors, err = workload.StartWriters(workload.WritersConfig{Target: p.target(), Ledger: p.Ledger, Count: 1, Every: everyVisit, Reconnect: true})
	}
	if err == nil {
		err = p.AwaitWrite(ctx, 0) // downtime is measured between acknowledgments
	}
	if err == nil {
		err = p.awaitRandomPhase(ctx)
	}
	if err == nil {
		p.fault = p.Ledger.Now()
		err = s.play(p, ctx)
	}
	if err == nil && !p.untidy {
		err = timectx.Pause(ctx, steady)
	}
	if err == nil {
		p.recordOutage()
	}
	if p.visitors != nil {
		err = errors.Join(err, p.visitors.Stop())
	}
	if err = errors.Join(err, p.StopClients()); err != nil {
		return err
	}
	return p.check(ctx)
}

// awaitRandomPhase lets the clients write for a random time, so that the next fault is not
// synchronized with the agents' timers.
func (c *cluster) awaitRandomPhase(ctx context.Context) error {
	return timectx.Pause(ctx, steady+rand.N(c.loop))
}

// recordOutage records the downtime observed so far. Later interruptions are not counted.
func (p *play) recordOutage() {
	if p.outageRecorded {
		return
	}
	p.outageRecorded = true
	longest := p.Writers.Gaps().Longest(p.fault)
	p.result.Outage = max(longest.Length(), p.Writers.Gaps().Open(p.Ledger.Now()))
}

// check compares the acknowledged writes with the rows on all nodes.
func (p *play) check(ctx context.Context) error {
	healing, cancel := context.WithTimeoutCause(ctx, healTime, fmt.Errorf("timed out after %s", healTime))
	defer cancel()
	leader, err := p.awaitReady(healing)
	if err != nil {
		p.result.Stuck = err.Error()
		cancel()
		ctx = healing // skip the row comparison, but still check the clients' history
	}
	report, err := workload.Check(ctx, workload.CheckConfig{Ledger: p.LedgerPath, Target: p.target(), Primary: leader})
	p.result.Acknowledged, p.result.Unknown, p.result.Failed = report.Acknowledged, report.Unknown, report.Failed
	p.result.Lost, p.result.TwoWriters = len(report.LostIDs()), len(report.Conflicts)
	if len(report.Conflicts) > 0 {
		p.result.Conflict = report.Conflicts[0].String()
	}
	if p.result.Stuck != "" && errors.Is(err, workload.ErrNoPrimary) {
		return nil // already reported in Stuck
	}
	return err
}
