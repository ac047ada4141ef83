// Package httpcommand serves the REST API's commands, which are requests that may run for a long
// time and may change the node or the cluster. It gives them the same limits, the same strict JSON
// decoding and the same error responses.
package httpcommand

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"
)

// defaultMaxBody is the default size limit of a request body, in bytes.
const defaultMaxBody = 16 << 10

// crossOrigin keeps the pages of other sites from sending commands through a user's browser.
var crossOrigin = http.NewCrossOriginProtection()

// Route is the http.Handler of one command. Execute and Lifetime are required.
type Route struct {
	// Execute runs the command. Its context has no deadline, and is canceled when the client
	// disconnects or Lifetime ends. It may return an *Error to choose the response.
	Execute func(context.Context, Request) (Result, error)
	// Lifetime ends when the agent shuts down.
	Lifetime context.Context

	// Slots is a semaphore that limits the number of concurrent commands. Routes may share it. If it
	// is nil, there is no limit.
	Slots chan struct{}
	// MaxBody is the size limit of the request body, in bytes. Zero means 16 KiB.
	MaxBody int64
	// RefusalStatus is the HTTP status for admin.ErrRefused. Zero means 412.
	RefusalStatus int
	// FailureStatus is the HTTP status for the errors that have no other. Zero means 503.
	FailureStatus int
	// MultiStep marks a command that may have changed something before one of its store requests
	// fails. Such a failure then has the outcome Failed instead of Refused.
	MultiStep bool
}

// Request is the input of a command.
type Request struct {
	Body  []byte // has no duplicate keys, but may be empty or invalid JSON; see Decode
	Query url.Values
	By    string // the requesting user, for display
}

// Result is the response to a command that succeeded or was scheduled.
type Result struct {
	status int
	body   any
}

// OK returns the result of a command that succeeded. The body is sent as JSON.
func OK(body any) Result { return Result{http.StatusOK, body} }

// Accepted returns the result of a command that was scheduled. The body is sent as JSON.
func Accepted(body any) Result { return Result{http.StatusAccepted, body} }

// ServeHTTP implements http.Handler.
func (route Route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if err := crossOrigin.Check(r); err != nil {
		Fail(w, http.StatusForbidden, "cross-origin request denied: "+err.Error())
		return
	}
	if route.Slots != nil {
		select {
		case route.Slots <- struct{}{}:
			defer func() { <-route.Slots }()
		default:
			w.Header().Set("Retry-After", "1")
			Fail(w, http.StatusServiceUnavailable, "too many concurrent requests; retry later")
			return
		}
	}
	maxBody := cmp.Or(route.MaxBody, defaultMaxBody)
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBody))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		Fail(w, http.StatusRequestEntityTooLarge, fmt.Sprintf("request body is larger than %d bytes", maxBody))
		return
	}
	if err != nil {
		Fail(w, http.StatusBadRequest, "could not read request body: "+err.Error())
		return
	}
	ctx, stop := LongRunning(route.Lifetime, w, r)
	defer stop()
	if err := checkStructure(body); err != nil {
		route.replyError(w, err)
		return
	}
	result, err := route.Execute(ctx, Request{Body: body, Query: r.URL.Query(), By: requestedBy(r)})
	if err != nil {
		route.replyError(w, err)
		return
	}
	Reply(w, result.status, result.body)
}

func (route Route) replyError(w http.ResponseWriter, err error) {
	e := route.classify(err)
	Reply(w, e.Status, Failure{Error: e.Text, Outcome: e.Outcome})
}

// LongRunning removes the server's read and write deadlines from a request. The returned context is
// canceled when the connection is closed or the lifetime ends.
func LongRunning(lifetime context.Context, w http.ResponseWriter, r *http.Request) (context.Context, context.CancelFunc) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // if this is unsupported, the response may be cut off
	_ = control.SetWriteDeadline(time.Time{})
	ctx, cancel := context.WithCancelCause(r.Context())
	unhook := context.AfterFunc(lifetime, func() { cancel(errShuttingDown) })
	return ctx, func() {
		unhook()
		cancel(nil)
	}
}

// errShuttingDown is the cause with which the end of the lifetime cancels long-running requests.
var errShuttingDown = errors.New("the agent is shutting down")

// requestedBy describes the client of a request, for display.
func requestedBy(r *http.Request) string {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	if address, bad := netip.ParseAddr(host); err != nil || bad != nil {
		host = "an unknown address"
	} else {
		host = address.Unmap().String()
	}
	if user, _, given := r.BasicAuth(); given {
		return fmt.Sprintf("%.64s via HTTP from %s", user, host)
	}
	return "HTTP from " + host
}

// Fail sends an error response without an outcome.
func Fail(w http.ResponseWriter, status int, text string) {
	Reply(w, status, Failure{Error: text})
}

// Reply sends a JSON response.
func Reply(w http.ResponseWriter, status int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_, _ = w.Write(Encode(body)) // An error means that the client has disconnected.
}

// Encode returns body as one line of JSON.
func Encode(body any) []byte {
	text, err := json.Marshal(body)
	if err != nil { // response types can always be encoded
		panic(fmt.Sprintf("api: could not encode %T: %v", body, err))
	}
	return append(text, '\n')
}
