package httpcommand

import (
	"context"
	"maps"
	"net/http"
	"strings"
)

// AgentRoute returns the handler of an endpoint that the agent adds to the library's API. These
// endpoints may take several steps, and report their failures with status 500.
func AgentRoute(lifetime context.Context, serve func(context.Context, Request) (any, error)) Route {
	return Route{
		Lifetime:      lifetime,
		FailureStatus: http.StatusInternalServerError,
		MultiStep:     true,
		Execute: func(ctx context.Context, r Request) (Result, error) {
			body, err := serve(ctx, r)
			return OK(body), err
		},
	}
}

// WithDefaults returns the routes together with the defaults whose paths they do not use. An
// embedding program therefore keeps its own endpoints, whatever their methods.
func WithDefaults(routes, defaults map[string]http.Handler) map[string]http.Handler {
	all := maps.Clone(defaults)
	for pattern := range routes {
		_, path, _ := strings.Cut(pattern, " ")
		maps.DeleteFunc(all, func(own string, _ http.Handler) bool { return strings.HasSuffix(own, " "+path) })
	}
	maps.Copy(all, routes)
	return all
}
