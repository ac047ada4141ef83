package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"text/tabwriter"

	"github.com/pghad/pghad/internal/test/routes"
)

// RouteEvent holds the failed requests on each client route during one event.
type RouteEvent struct {
	Event  string         `json:"event"`
	Counts []routes.Count `json:"counts"`
}

// compareRoutes counts the failed requests on each client route during a switchover, a rolling
// restart and a failover.
func (p *play) compareRoutes(ctx context.Context) (err error) {
	var set routes.Set
	defer func() { err = errors.Join(err, set.Close()) }()
	if err := set.AddAll(ctx, p.dir, p.program, p.cluster); err != nil {
		return err
	}
	for _, why := range set.Skipped {
		p.sayf("skipping a route: %v", why)
	}
	command := func(name string) func() error {
		return func() error {
			_, err := p.cluster.Command(ctx, name, "--yes")
			return err
		}
	}
	for _, event := range []struct {
		name    string
		planned bool
		cause   func() error
	}{
		{"switchover", true, command("switchover")},
		{"rolling restart", true, command("restart")},
		{"node killed", false, func() error { return p.kill("all processes", p.cluster.KillNode) }},
	} {
		view, err := p.awaitHealthy(ctx)
		if err != nil {
			return err
		}
		p.victim = view.Leader
		p.sayf("%s, with %d clients on each of %d routes", event.name, routes.Clients, len(set.Routes))
		counts, err := set.Measure(ctx, event.cause)
		if err != nil {
			return err
		}
		p.routes = append(p.routes, RouteEvent{event.name, counts})
		for _, c := range counts {
			followsDrain := c.Route == routes.PgBouncer || c.Route == routes.GoPool
			mustNotFail := c.Route == routes.GoHelper || event.planned && followsDrain
			if c.Failed > 0 && mustNotFail {
				p.breakf("%s: %d requests failed on the route %s: %s", event.name, c.Failed, c.Route, c.FirstError)
			}
		}
	}
	return p.bringBack(ctx)
}

// writeRoutes prints a table of the failed requests, with one row per route.
func writeRoutes(out io.Writer, events []RouteEvent) {
	if len(events) == 0 {
		return
	}
	table := tabwriter.NewWriter(out, 0, 0, 3, ' ', 0)
	fmt.Fprint(table, "  failed requests")
	for _, e := range events {
		fmt.Fprintf(table, "\t%s", e.Event)
	}
	for i, count := range events[0].Counts {
		fmt.Fprintf(table, "\n  %s", count.Route)
		for _, e := range events {
			fmt.Fprintf(table, "\t%d of %d", e.Counts[i].Failed, e.Counts[i].Requests)
		}
	}
	fmt.Fprintln(table)
	_ = table.Flush() // The caller writes to memory.
}
