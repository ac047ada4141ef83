package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/internal/app/config"
)

// Extensions holds the additions of a program that embeds the agent; see agent.Config.
type Extensions struct {
	Policy ha.Policy
	Events ha.Events
	Routes map[string]http.Handler
	Store  dcs.Store
}

// openStore returns the program's store, or else the configured one, and a function that releases
// it.
func (e Extensions) openStore(ctx context.Context, cfg *config.Config, logger *slog.Logger) (_ dcs.Store, release func(), _ error) {
	if e.Store != nil {
		return e.Store, func() {}, nil
	}
	store, err := OpenStore(ctx, cfg, logger)
	return store, func() { _ = store.Close() }, err // nothing depends on the store any more
}

// describeStore returns the type and location of the store, for the log.
func (e Extensions) describeStore(cfg *config.Config) string {
	if e.Store != nil {
		return fmt.Sprintf("%T", e.Store)
	}
	return cfg.DCS.Type + " at " + strings.Join(storeAddresses(cfg), ",")
}

// policy returns the program's policy, in which a rebuild also needs the approval of the agent's
// own check.
func (e Extensions) policy(own ha.Policy) ha.Policy {
	policy := e.Policy
	policy.Rebuild = func(plan rejoin.Plan) string {
		if refusal := own.Rebuild(plan); refusal != "" || e.Policy.Rebuild == nil {
			return refusal
		}
		return e.Policy.Rebuild(plan)
	}
	return policy
}

// events returns the program's event handlers, preceded by the agent's own.
func (e Extensions) events(onConfig func(ha.ConfigInfo), onStatus func(ha.NodeStatus)) ha.Events {
	events := e.Events
	events.Config, events.Status = chain(onConfig, events.Config), chain(onStatus, events.Status)
	return events
}

// chain returns a handler that calls first and then second, which may be nil.
func chain[T any](first, second func(T)) func(T) {
	if second == nil {
		return first
	}
	return func(event T) {
		first(event)
		second(event)
	}
}

// addRoutes adds the program's routes to the REST API.
func (e Extensions) addRoutes(cfg *api.HandlerConfig) error {
	cfg.Routes = e.Routes
	return nil
}
