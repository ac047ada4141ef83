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
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/pg"
)

// Extensions holds the customizations of a program that embeds the agent; see agent.Config.
type Extensions struct {
	Policy ha.Policy
	Events ha.Events
	Routes map[string]http.Handler
	Store  dcs.Store

	WrapPostgres func(pg.Controller) pg.Controller
}

// wrap returns the controller for the node.
func (e Extensions) wrap(controller pg.Controller) pg.Controller {
	if e.WrapPostgres == nil {
		return controller
	}
	return e.WrapPostgres(controller)
}

// openStore returns the store that the embedding program supplied, or else opens the configured
// store. It also returns a function that releases the store.
func (e Extensions) openStore(ctx context.Context, cfg *config.Config, logger *slog.Logger) (_ dcs.Store, release func(), _ error) {
	if e.Store != nil {
		return e.Store, func() {}, nil
	}
	store, err := stores.Open(ctx, cfg, logger)
	return store, func() { _ = store.Close() }, err // nothing depends on the store any more
}

// describeStore returns the type and location of the store, for the log.
func (e Extensions) describeStore(cfg *config.Config) string {
	if e.Store != nil {
		return fmt.Sprintf("%T", e.Store)
	}
	return cfg.DCS.Type + " at " + strings.Join(stores.Addresses(cfg), ",")
}

// policy combines the embedding program's policy with the agent's own policy. An action needs the
// approval of both.
func (e Extensions) policy(own ha.Policy) ha.Policy {
	return ha.Policy{
		Failover: firstRefusal(own.Failover, e.Policy.Failover),
		Rebuild:  firstRefusal(own.Rebuild, e.Policy.Rebuild),
	}
}

// firstRefusal combines two rules. The second rule may be nil.
func firstRefusal[T any](first, second func(T) string) func(T) string {
	return func(subject T) string {
		if refusal := first(subject); refusal != "" || second == nil {
			return refusal
		}
		return second(subject)
	}
}

// events returns event handlers that call the agent's own handlers first and then those of the
// embedding program.
func (e Extensions) events(onConfig func(ha.ConfigInfo)) ha.Events {
	events := e.Events
	events.Config = chain(onConfig, events.Config)
	return events
}

// chain returns a handler that calls the two given handlers in order. The second handler may be
// nil.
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
