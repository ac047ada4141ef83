package api

import (
	"context"
	"time"

	"github.com/pghad/pghad/internal/httpcommand"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	maxConfig = 256 << 10 // maximum size of a configuration, which may include all of pg_hba.conf

	// maxCommands is the maximum number of concurrent commands.
	maxCommands = 16
)

// message is a response body that contains only a message.
type message struct {
	Message string `json:"message"`
}

// commandFunc executes a request that changes the node or the cluster.
type commandFunc = func(context.Context, httpcommand.Request) (httpcommand.Result, error)

// commandRoute returns the route for a command. The refusalStatus argument is the HTTP status for
// admin.ErrRefused.
func (h *Handler) commandRoute(refusalStatus int, execute commandFunc) httpcommand.Route {
	return httpcommand.Route{
		Execute:       execute,
		Lifetime:      h.lifetime,
		Slots:         h.commandSlots,
		RefusalStatus: refusalStatus,
	}
}

// addCommand registers a command with the default size limit.
func (h *Handler) addCommand(method, path string, refusalStatus int, execute commandFunc) {
	h.add(method, path, h.commandRoute(refusalStatus, execute).ServeHTTP)
}

// request returns a context with a timeout for a command's store requests. It is not canceled when
// the client disconnects.
func (h *Handler) request(ctx context.Context, limit time.Duration, what string) (context.Context, context.CancelFunc) {
	return timectx.With(context.WithoutCancel(ctx), h.cfg.Clock, limit, what)
}
