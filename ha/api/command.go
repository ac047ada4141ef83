package api

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"reflect"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	maxCommandBody = 16 << 10  // maximum body size of a command, in bytes
	maxConfig      = 256 << 10 // maximum size of a configuration, which may include all of pg_hba.conf
	maxDepth       = 32        // maximum nesting of a request body

	// maxCommands is the maximum number of concurrent commands.
	maxCommands = 16
)

// outcome classifies an unsuccessful command.
type outcome string

const (
	outcomeRefused outcome = "refused" // definitely changed nothing
	outcomeFailed  outcome = "failed"  // started, but did not succeed
	outcomeUnknown outcome = "unknown" // may have taken effect, or may still do so
)

// commandError describes an unsuccessful command and its HTTP status.
type commandError struct {
	status  int
	outcome outcome
	text    string
	err     error // may be nil
}

func (e *commandError) Error() string { return e.text }

func (e *commandError) Unwrap() error { return e.err }

// refused returns the error for a command that changed nothing.
func refused(status int, format string, args ...any) error {
	return &commandError{status: status, outcome: outcomeRefused, text: fmt.Sprintf(format, args...)}
}

// asCommandError assigns an HTTP status and an outcome to err. The refusal argument is the HTTP
// status to use for admin.ErrRefused.
func asCommandError(err error, refusal int) *commandError {
	if e, ok := errors.AsType[*commandError](err); ok {
		return e
	}
	e := &commandError{status: http.StatusServiceUnavailable, outcome: outcomeFailed, text: err.Error(), err: err}
	switch {
	case errors.Is(err, dcs.ErrAmbiguous):
		e.outcome = outcomeUnknown
	case errors.Is(err, admin.ErrRefused):
		e.status = refusal
		e.outcome = outcomeRefused
	case errors.Is(err, dcs.ErrConflict):
		e.status = http.StatusConflict
		e.outcome = outcomeRefused
	case dcs.SurelyNotDone(err):
		e.outcome = outcomeRefused
	}
	return e
}

// commandResult is the response to a command that succeeded or was scheduled.
type commandResult struct {
	status int
	body   any
}

// message is a response body that contains only a message.
type message struct {
	Message string `json:"message"`
}

// command is a request that changes the node or the cluster.
type command struct {
	body []byte // a JSON object, or empty
	by   string // the requesting user, for display
}

// read decodes the body and rejects unknown keys. An empty body is treated as an empty object.
func (o command) read(into any) error {
	body := bytes.TrimSpace(o.body)
	if len(body) == 0 {
		return nil
	}
	if body[0] != '{' {
		return refused(http.StatusBadRequest, "the request body must be a JSON object")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(into)
	if err == nil {
		if _, after := decoder.Token(); !errors.Is(after, io.EOF) {
			err = errors.New("unexpected data after the object")
		}
	}
	if err != nil {
		return refused(http.StatusBadRequest, "invalid JSON: %s", describeJSONError(err))
	}
	return nil
}

// checkStructure rejects JSON that is nested too deeply or has a key twice in one object. Package
// json would silently use the last occurrence of the key.
func checkStructure(text []byte) error {
	type object struct {
		keys map[string]bool // nil for an array
		odd  bool            // a key was read, so the next token is its value
	}
	var open []*object
	decoder := json.NewDecoder(bytes.NewReader(text))
	for {
		token, err := decoder.Token()
		if err != nil {
			return nil //nolint:nilerr // end of input, or a syntax error that the decoder reports later
		}
		if token == json.Delim('}') || token == json.Delim(']') {
			open = open[:len(open)-1]
			continue
		}
		if len(open) > 0 && open[len(open)-1].keys != nil {
			at := open[len(open)-1]
			at.odd = !at.odd
			if at.odd {
				name, _ := token.(string)
				if at.keys[name] {
					return refused(http.StatusBadRequest, "invalid JSON: duplicate key %q", name)
				}
				at.keys[name] = true
				continue
			}
		}
		switch token {
		case json.Delim('{'):
			open = append(open, &object{keys: map[string]bool{}})
		case json.Delim('['):
			open = append(open, &object{})
		}
		if len(open) > maxDepth {
			return refused(http.StatusBadRequest, "invalid JSON: nested more than %d levels deep", maxDepth)
		}
	}
}

// describeJSONError describes a decoding error in terms of JSON types instead of Go types.
func describeJSONError(err error) string {
	wrong, is := errors.AsType[*json.UnmarshalTypeError](err)
	if !is {
		return strings.TrimPrefix(err.Error(), "json: ")
	}
	wanted := map[reflect.Kind]string{reflect.String: "a string", reflect.Bool: "true or false", reflect.Int: "a number", reflect.Float64: "a number"}[wrong.Type.Kind()]
	return fmt.Sprintf("%s: expected %s, got %s", wrong.Field, cmp.Or(wanted, "another type"), wrong.Value)
}

// commandRoute returns a handler that runs the execute function. The most argument limits the size
// of the request body in bytes, and the refusal argument is the HTTP status to use for
// admin.ErrRefused.
func (h *Handler) commandRoute(most int64, refusal int, execute func(context.Context, command) (commandResult, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := h.origin.Check(r); err != nil {
			fail(w, http.StatusForbidden, "cross-origin request denied: "+err.Error())
			return
		}
		select {
		case h.commandSlots <- struct{}{}:
			defer func() { <-h.commandSlots }()
		default:
			w.Header().Set("Retry-After", "1")
			fail(w, http.StatusServiceUnavailable, "too many concurrent requests; retry later")
			return
		}
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, most))
		if _, long := errors.AsType[*http.MaxBytesError](err); long {
			fail(w, http.StatusRequestEntityTooLarge, fmt.Sprintf("request body is larger than %d bytes", most))
			return
		}
		if err != nil {
			fail(w, http.StatusBadRequest, "could not read request body: "+err.Error())
			return
		}
		ctx, stop := h.longRunning(w, r)
		defer stop()
		var answer commandResult
		if err = checkStructure(body); err == nil {
			answer, err = execute(ctx, command{body: body, by: requestedBy(r)})
		}
		if err != nil {
			e := asCommandError(err, refusal)
			reply(w, e.status, failure{Error: e.text, Outcome: string(e.outcome)})
			return
		}
		reply(w, answer.status, answer.body)
	}
}

// longRunning removes the server's read and write deadlines from a request. The returned context is
// canceled when the connection or the Handler is closed.
func (h *Handler) longRunning(w http.ResponseWriter, r *http.Request) (context.Context, context.CancelFunc) {
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Time{}) // if this is unsupported, the response may be cut off
	_ = control.SetWriteDeadline(time.Time{})
	ctx, cancel := context.WithCancelCause(r.Context())
	unhook := context.AfterFunc(h.lifetime, func() { cancel(errShuttingDown) })
	return ctx, func() {
		unhook()
		cancel(nil)
	}
}

// errShuttingDown is the cause with which Close cancels long-running requests.
var errShuttingDown = errors.New("the agent is shutting down")

// request returns a context with a timeout for a command's store requests. It is not canceled when
// the client disconnects.
func (h *Handler) request(ctx context.Context, limit time.Duration, what string) (context.Context, context.CancelFunc) {
	return timectx.With(context.WithoutCancel(ctx), h.cfg.Clock, limit, what)
}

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
