package nodeadmin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// RestartOptions holds the arguments of Restart.
type RestartOptions struct {
	Role    string // primary, replica, or "" for both
	Pending bool   // only the nodes that need a restart
	At      string // RFC 3339; "" means immediately
	Cancel  bool   // cancel the scheduled restarts
}

// Restart restarts PostgreSQL on the named nodes, or on all database servers, and verifies the
// result. It can instead schedule the restarts, or cancel them.
func (a *Agents) Restart(ctx context.Context, names []string, options RestartOptions) (*Result, error) {
	names = a.withoutClusterName(names)
	candidates := a.records
	if !options.Cancel {
		var err error
		if candidates, err = withoutWitnesses(candidates, names); err != nil {
			return nil, task.Refused(err)
		}
	}
	nodes, err := chooseNodes(candidates, names, options.Role, options.Pending)
	restartsPending := options.Pending && !options.Cancel
	if restartsPending && errors.Is(err, errNoNodes) && len(candidates.Members) > 0 {
		return a.result("no running node that matches needs a restart\n"), nil
	}
	if err == nil {
		err = requireAPIs(nodes)
	}
	if err != nil {
		return nil, task.Refused(err)
	}
	if err := a.connect(nodes); err != nil {
		return nil, err
	}
	switch {
	case options.Cancel:
		return a.cancelRestarts(ctx)
	case options.At != "":
		return a.scheduleRestarts(ctx, options)
	}
	return a.restartNow(ctx, options.Pending)
}

// restartNow shows what the operator should know, prompts, and restarts one node at a time.
func (a *Agents) restartNow(ctx context.Context, onlyPending bool) (*Result, error) {
	stops := map[string]*PlannedStop{}
	for _, node := range a.nodes {
		stops[node.Name] = AnnounceStop(ctx, a.Session, node.Name)
	}
	for _, warning := range a.restartWarnings() {
		a.Sayf("warning: %s", warning)
	}
	leader := a.records.Leader.Holder
	impact := fmt.Sprintf("PostgreSQL on %s will be restarted, which terminates its sessions.", task.List(a.names()))
	if slices.Contains(a.names(), leader) {
		impact += " Clients cannot write while " + leader + " restarts."
	}
	if err := a.Confirm(ctx, impact+" Continue?"); err != nil {
		return nil, err
	}
	failure := a.each(ctx, "restart", nil, func(node stored.Host) error {
		if node.Name == leader && len(a.nodes) > 1 {
			a.awaitWarm(ctx)
		}
		defer stops[node.Name].Watch(ctx)()
		return a.ask(ctx, node, "/restart", map[string]any{"restart_pending": onlyPending})
	})
	if err := a.verifyRestart(ctx, failure); err != nil {
		return nil, err
	}
	return a.done(ctx), nil
}

func (a *Agents) restartWarnings() (warnings []string) {
	for _, name := range absentNodes(a.records) {
		warnings = append(warnings, "pghad is not running on "+name+", so that node is left out")
	}
	for _, node := range a.nodes {
		if problem := clusterstate.StartProblem(node.Value); problem != "" {
			warnings = append(warnings, node.Name+" may not start again: "+problem)
		}
	}
	return warnings
}

// awaitWarm gives the restarted replicas a minute to load the primary's buffers, which its restart discards.
// One warm replica is enough.
func (a *Agents) awaitWarm(ctx context.Context) {
	for second := range 60 {
		now, _ := a.Records(ctx) // The restart does not depend on this.
		warming := slices.DeleteFunc(now.Members, func(h stored.Host) bool { return h.Value.Warm == nil })
		oneIsWarm := slices.ContainsFunc(warming, func(h stored.Host) bool { return !h.Value.Cold() })
		if len(warming) == 0 || oneIsWarm {
			return
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return
		}
		if second == 0 {
			a.clock.Stepf("waiting for a replica to warm its shared buffers; writes continue")
		}
	}
}

// scheduleRestarts schedules a restart on each selected node.
func (a *Agents) scheduleRestarts(ctx context.Context, options RestartOptions) (*Result, error) {
	question := fmt.Sprintf("PostgreSQL on %s will be restarted at %s, which terminates its sessions. Continue?", task.List(a.names()), options.At)
	if err := a.Confirm(ctx, question); err != nil {
		return nil, err
	}
	for i, node := range a.nodes {
		body := map[string]any{"schedule": options.At, "restart_pending": options.Pending}
		if options.Role != "" {
			body["role"] = options.Role
		}
		if err := a.ask(ctx, node, "/restart", body); err != nil {
			return nil, fmt.Errorf("%s: %w; already scheduled on: %s", node.Name, err, task.List(a.names()[:i]))
		}
	}
	a.awaitSchedule(ctx, true)
	return a.result(fmt.Sprintf("scheduled: restart of PostgreSQL on %s at %s (to cancel: pghad restart --cancel)\n", task.List(a.names()), options.At)), nil
}

// cancelRestarts cancels the scheduled restart on each selected node.
func (a *Agents) cancelRestarts(ctx context.Context) (*Result, error) {
	a.nodes = slices.DeleteFunc(a.nodes, func(node stored.Host) bool { return node.Value.ScheduledRestart == nil })
	if len(a.nodes) == 0 {
		return a.result("no restart is scheduled; nothing was changed\n"), nil
	}
	for i, node := range a.nodes {
		err := a.request(ctx, node, http.MethodDelete, "/restart", nil)
		if said, is := errors.AsType[*api.StatusError](err); is && said.Status == http.StatusNotFound {
			continue // the restart has started or was already canceled
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w; already canceled on: %s", node.Name, err, task.List(a.names()[:i]))
		}
	}
	a.awaitSchedule(ctx, false)
	return a.result("canceled: restart of PostgreSQL on " + task.List(a.names()) + "\n"), nil
}

// awaitSchedule waits until the records show whether the selected nodes have a scheduled restart.
func (a *Agents) awaitSchedule(ctx context.Context, scheduled bool) {
	a.AwaitPublished(ctx, a.records, func(node stored.Host) string {
		if slices.Contains(a.names(), node.Name) && (node.Value.ScheduledRestart != nil) != scheduled {
			return "has not published its schedule yet"
		}
		return ""
	})
}
