package main

import (
	"context"
	"errors"
	"net/http"
	"slices"

	"github.com/pghad/pghad/internal/test/routes"
	"github.com/pghad/pghad/internal/test/testbed"
)

// routed is a system whose client routes can be measured.
type routed interface {
	// addRoutes starts the routes that the product documents. dir holds their files.
	addRoutes(ctx context.Context, set *routes.Set, dir string) error
	// restartAll restarts PostgreSQL on one node after the other, with the primary last.
	restartAll(ctx context.Context, leader string) error
}

func (p *pghad) addRoutes(ctx context.Context, set *routes.Set, dir string) error {
	return set.AddAll(ctx, dir, p.pghad, p.cluster)
}

func (p *pghad) restartAll(ctx context.Context, _ string) error {
	_, err := p.cluster.Command(ctx, "restart", "--yes")
	return err
}

func (p *patroni) addRoutes(ctx context.Context, set *routes.Set, dir string) error {
	return set.AddHAProxy(ctx, dir, p.target(), p.api)
}

func (p *patroni) restartAll(ctx context.Context, leader string) error {
	replicas := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == leader })
	for _, name := range append(replicas, leader) {
		if _, err := p.call(ctx, http.MethodPost, name, "restart", []byte("{}")); err != nil {
			return err
		}
	}
	return nil
}

// routeEvent causes an event on the primary. If it returns no error, the caller must call repair.
type routeEvent func(c *cluster, ctx context.Context, leader string) (repair func() error, err error)

func (c *cluster) killHost(ctx context.Context, leader string) (func() error, error) {
	heal, err := c.network.Cut(ctx, testbed.Cut{From: []string{leader}})
	if err != nil {
		return nil, err
	}
	return heal, c.system.killNode(ctx, leader) // awaitReady restarts the node
}

func (c *cluster) requestSwitchover(ctx context.Context, leader string) (func() error, error) {
	return func() error { return nil }, c.system.switchover(ctx, leader)
}

// routeScenarios returns the events during which the routes of a contender are measured. The tuned
// profile gets only the events that the README shows.
func routeScenarios(c contender) []scenario {
	if c.product != ours && c.product != productPatroni {
		return nil
	}
	nothing := func() error { return nil }
	all := []scenario{
		routeScenario(hostScenario, "Primary's host dies", (*cluster).killHost),
		routeScenario(switchoverScenario, "Switchover", (*cluster).requestSwitchover),
	}
	if c.profile != profileDefault {
		return all
	}
	return append(all,
		routeScenario("freeze-node", "Primary's processes freeze", func(c *cluster, ctx context.Context, leader string) (func() error, error) {
			return func() error { return c.system.thawNode(ctx, leader) }, c.system.freezeNode(ctx, leader)
		}),
		routeScenario("restart", "Rolling restart", func(c *cluster, ctx context.Context, leader string) (func() error, error) {
			return nothing, c.routed().restartAll(ctx, leader)
		}))
}

// routed returns the system of a scenario that runs only on systems with routes.
func (c *cluster) routed() routed {
	r, _ := c.system.(routed)
	return r
}

// routeScenario returns a scenario that measures all routes of a cluster. Each route gets its own
// event, because the logins of the other routes would delay its clients.
func routeScenario(name, title string, event routeEvent) scenario {
	return scenario{name: name, title: title, long: true, measure: func(c *cluster, ctx context.Context, _ *bench, result *measured) error {
		if c.routes == nil {
			c.routes = new(routes.Set)
			if err := c.routed().addRoutes(ctx, c.routes, c.dir); err != nil || len(c.routes.Skipped) > 0 {
				return errors.Join(append(c.routes.Skipped, err)...)
			}
		}
		all := c.routes.Routes
		defer func() { c.routes.Routes = all }()
		for i := range all {
			c.routes.Routes = all[i : i+1]
			if err := c.measureEvent(ctx, event, result); err != nil {
				return err // the cluster is recreated
			}
		}
		return nil
	}}
}

// measureEvent waits for a healthy cluster, and adds the routes' counts during one event to result.
func (c *cluster) measureEvent(ctx context.Context, event routeEvent, result *measured) error {
	leader, err := c.awaitReady(ctx)
	if err != nil {
		return err
	}
	var repair func() error
	counts, err := c.routes.Measure(ctx, func() (err error) {
		if err = c.awaitRandomPhase(ctx); err == nil {
			repair, err = event(c, ctx, leader)
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, count := range counts {
		count.FirstError = "" // it contains temporary addresses
		result.Routes = append(result.Routes, count)
	}
	return repair()
}
