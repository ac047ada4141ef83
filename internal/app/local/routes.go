package local

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/record"
)

// ErrBadRequest makes a JSONRoute respond with status 400.
var ErrBadRequest = errors.New("invalid request")

// AddRoutes adds endpoints, unless the embedding program uses their paths.
func AddRoutes(cfg *api.HandlerConfig, routes map[string]http.Handler) {
	for pattern := range cfg.Routes {
		_, path, _ := strings.Cut(pattern, " ")
		maps.DeleteFunc(routes, func(own string, _ http.Handler) bool { return strings.HasSuffix(own, " "+path) })
	}
	maps.Copy(routes, cfg.Routes)
	cfg.Routes = routes
}

// JSONRoute returns a handler without a time limit. Its context is canceled when the client
// disconnects or the lifetime ends.
func JSONRoute(lifetime context.Context, serve func(context.Context, *http.Request) (any, error)) http.Handler {
	return http.NewCrossOriginProtection().Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		_ = errors.Join(control.SetReadDeadline(time.Time{}), control.SetWriteDeadline(time.Time{})) // api.Server supports both
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		defer context.AfterFunc(lifetime, cancel)()
		result, err := serve(ctx, r)
		status := http.StatusOK
		outcome := "refused"
		switch {
		case errors.Is(err, ErrBadRequest):
			status = http.StatusBadRequest
		case errors.Is(err, admin.ErrRefused):
			status = http.StatusPreconditionFailed
		case err != nil:
			status = http.StatusInternalServerError
			outcome = "failed"
		}
		if err != nil {
			result = map[string]string{"error": err.Error(), "outcome": outcome}
		}
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = w.Write(record.Encode(result)) // fails only if the client has disconnected
	}))
}
