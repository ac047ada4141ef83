package pgctl

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/fitness"
)

// CheckFitness implements pg.Controller.
func (c *Controller) CheckFitness(ctx context.Context, host string, suspects []string) (pg.Fitness, error) {
	return c.fitness.Check(ctx, host, suspects)
}

// checkedServer implements fitness.Server.
type checkedServer struct{ gate *gate }

func (s checkedServer) RejectedRules() string { return s.gate.lastRejection() }
func (s checkedServer) NoteLogin()            { s.gate.sessions.postponeCheck() }

func (s checkedServer) PID() (int, error) {
	server, err := s.gate.server.requireRunning()
	if err != nil {
		return 0, err
	}
	return server.pid, nil
}

// Warnings returns a warning for each problem that is harmless now but causes trouble if it
// persists: replication slots or prepared transactions that unnecessarily retain WAL or dead rows,
// exhausted slots, a lagging WAL archive or a gap in it, and the directories that Retain has kept.
// It returns nothing while the server is stopped. An ha.Node can publish them.
func (c *Controller) Warnings(ctx context.Context) ([]pg.Warning, error) {
	if c.server.running() == nil {
		return nil, nil
	}
	warnings, err := c.serverWarnings(ctx)
	if err != nil {
		return nil, fmt.Errorf("could not check for maintenance warnings: %w", err)
	}
	alongside, inside, _ := c.swap.Retained() // an inaccessible tablespace must not hide the other warnings
	return append(warnings, retainedWarnings(alongside, inside)...), nil
}

// serverWarnings returns the warnings about a running server and its archive.
func (c *Controller) serverWarnings(ctx context.Context) ([]pg.Warning, error) {
	var found fitness.Maintenance
	err := c.sessions.with(ctx, &c.sessions.maintenance, func(session *client.Session) (err error) {
		found, err = fitness.InspectMaintenance(ctx, session)
		return err
	})
	if err != nil {
		return nil, err
	}
	var warnings []pg.Warning
	if !found.Standby && c.archiver.Enabled() {
		if warnings, err = c.archiveMonitor.Warnings(found.Segment); err != nil {
			return nil, err
		}
	}
	warnings = append(warnings, c.archiveMonitor.AccessWarnings()...)
	return append(warnings, found.Warnings(c.clock.Now())...), nil
}

// retainedWarnings returns a warning about the directories that Retain has kept, if there are any.
func retainedWarnings(alongside, inside []string) []pg.Warning {
	if len(alongside)+len(inside) == 0 {
		return nil
	}
	text := "discarded data is retained in " + strings.Join(slices.Concat(alongside, inside), ", ") + "; remove it when it is no longer needed"
	if len(inside) > 0 {
		text += ". Until then, this node is re-cloned instead of rewound"
	}
	return warn.DiscardedData.Each(text)
}
