package replace

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/stored"
)

// The endpoints of the online upgrade and restore. The package comment describes them.
const (
	UpgradePath = "/upgrade"
	RestorePath = "/restore"
)

// AddRoutes adds the endpoints, unless the embedding program uses their paths.
func (o *Run) AddRoutes(cfg *api.HandlerConfig) error {
	routes := map[string]http.Handler{
		"GET " + UpgradePath: httpcommand.AgentRoute(o.lifetime, func(ctx context.Context, r httpcommand.Request) (any, error) {
			return o.readiness(ctx, r.Query.Get("to"))
		}),
		"POST " + UpgradePath: orderRoute(o, o.upgrade),
		"POST " + RestorePath: orderRoute(o, o.restore),
	}
	cfg.Routes = httpcommand.WithDefaults(cfg.Routes, routes)
	return nil
}

// orderRoute returns a handler that decodes an order and executes one at a time.
func orderRoute[T any](o *Run, execute func(context.Context, T) (any, error)) http.Handler {
	return httpcommand.AgentRoute(o.lifetime, func(ctx context.Context, r httpcommand.Request) (any, error) {
		if len(bytes.TrimSpace(r.Body)) == 0 {
			return nil, httpcommand.Refuse(http.StatusBadRequest, "the request body must be a JSON object")
		}
		var order T
		if err := r.Decode(&order); err != nil {
			return nil, err
		}
		if !o.busy.TryLock() {
			return nil, refused("request", "the agent is busy with another upgrade or restore")
		}
		defer o.busy.Unlock()
		defer o.step.Store(nil)
		if o.lifetime.Err() != nil {
			return nil, refused("request", "the node is stopping")
		}
		return execute(ctx, order)
	})
}

// openReplacer locks the node for a request.
func (o *Run) openReplacer(by string) (_ *replacer, err error) {
	r := &replacer{cfg: o.node.Config(), host: o.host, store: o.store}
	r.Replacing = Replacing{By: by, Logger: o.Logger, Say: func(step string) { o.step.Store(&step) }}
	if r.node, err = openJournal(r.cfg, r.host, r.Logger); errors.Is(err, journal.ErrBusy) {
		return nil, refused("request", err.Error())
	}
	return r, err
}

// notPausable returns the reason why a node cannot stop for an online replacement, or "".
func notPausable(node string, now stored.Cluster) string {
	term, err := now.InOffice()
	switch {
	case now.Follows():
		return "this is a standby cluster, whose data must be replaced in its source cluster"
	case err != nil:
		return "the cluster has no working primary; see sudo pghad why"
	case term.Primary != node:
		return "the primary is " + term.Primary + ", and not " + node
	case now.Maintenance.On():
		return "maintenance mode is on; run sudo pghad maintenance disable --wait"
	case now.SwitchoverState.Value.Open(), now.Demotion.Value.Asked():
		return "a switchover or a demotion is scheduled or in progress"
	}
	return ""
}

// accept starts a replacement and stops the node, provided that the given term continues.
func (o *Run) accept(ctx context.Context, r *onlineReplacement, term uint64) error {
	if err := perform(ctx, r.stages.serving...); err != nil {
		return err
	}
	now, err := stores.ReadRecords(ctx, r.cfg, o.store)
	if err != nil {
		return fmt.Errorf("could not read the records of cluster %s: %w", r.cfg.Cluster, err)
	}
	if why := notPausable(r.cfg.Node, now); why != "" {
		return refused(r.work.Operation.Command(), why)
	}
	r.work.Replacement.LastTerm = journal.LastTerm(now.History.Value)
	if r.work.Replacement.LastTerm.ID != term || o.node.Status().Term != term {
		return refused(r.work.Operation.Command(), fmt.Sprintf("term %d has ended; run the command again", term))
	}
	if err := r.begin(ctx, now); err != nil {
		return err
	}
	o.accepted.Store(r)
	o.StopNode(ErrReplaced)
	return nil
}

// surveyTimeout limits the checks of one node, which include a trial start of PostgreSQL.
const surveyTimeout = 2 * time.Minute

// survey asks every running agent whether it is ready for an upgrade to a major version. With
// version 0, it only verifies that the agents respond and support online replacements.
func survey(ctx context.Context, client *api.Client, now stored.Cluster, to int) (_ map[string]Readiness, problems string) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	answers := make([]Readiness, len(now.Members))
	errs := make([]error, len(now.Members))
	var requests sync.WaitGroup
	for i, m := range now.Members {
		requests.Go(func() {
			peer := ha.Peer{Name: m.Name, APIURL: m.Value.APIURL}
			err := client.Ask(ctx, peer, http.MethodGet, UpgradePath+"?to="+strconv.Itoa(to), nil, &answers[i])
			switch {
			case err != nil:
				errs[i] = fmt.Errorf("on %s, %w", m.Name, withoutHTTP(err))
			case answers[i].Problem != "":
				errs[i] = fmt.Errorf("on %s, %s", m.Name, answers[i].Problem)
			}
		})
	}
	requests.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err.Error()
	}
	byNode := map[string]Readiness{}
	for i, m := range now.Members {
		byNode[m.Name] = answers[i]
	}
	return byNode, ""
}

// withoutHTTP removes the details of HTTP from the error of a request to UpgradePath or RestorePath.
func withoutHTTP(err error) error {
	status, responded := errors.AsType[*api.StatusError](err)
	switch {
	case responded && status.Status == http.StatusNotFound:
		return agentError{"pghad is too old for this command, or its node is not running; upgrade pghad on every node first", admin.ErrRefused}
	case responded:
		return agentError{status.Text, err}
	}
	return err
}

type agentError struct {
	text string
	kind error
}

func (e agentError) Error() string { return e.text }
func (e agentError) Unwrap() error { return e.kind }
