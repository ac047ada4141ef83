package guard

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// Version is the protocol version. A guard serves only agents of the same version.
const Version = 1

// maxLine is the maximum length of a protocol line, in bytes.
const maxLine = 1 << 20

// Hello is the first message that a guard sends.
type Hello struct {
	Version int    `json:"version"`
	Pid     int    `json:"pid"` // the guard's process ID
	Status  Status `json:"status"`
}

// Request is a request from an agent. Exactly one of its pointer fields is set.
type Request struct {
	ID       uint64    `json:"id"` // echoed in the response
	Start    *Start    `json:"start,omitempty"`
	Watch    *Watch    `json:"watch,omitempty"`
	Deadline *Deadline `json:"deadline,omitempty"`
	Stop     *Stop     `json:"stop,omitempty"`
	Status   *struct{} `json:"status,omitempty"`
}

// Start is a request to start the server. A guard starts only one server in its lifetime.
type Start struct {
	Argv       []string    `json:"argv"` // starts with the path of the executable
	Env        []string    `json:"env"`
	Dir        string      `json:"dir,omitempty"`        // working directory; default: /
	Credential *Credential `json:"credential,omitempty"` // default: the guard's own
	// Log is the file to which standard output and standard error are appended. It is created if
	// missing, and its owner is set to the user in Credential. Default: the guard's standard error.
	Log string `json:"log,omitempty"`
	// Deadline declares the server writable from startup.
	Deadline *Deadline `json:"deadline,omitempty"`
}

// Watch is a request to guard a server that a supervisor has started. It takes the place of Start.
type Watch struct {
	Pid int `json:"pid"` // the postmaster
	// Stop is the command that makes the supervisor stop the server. It starts with the path of the
	// executable, runs in the environment Env, and is killed after Timeout.
	Stop    []string `json:"stop"`
	Env     []string `json:"env"`
	Timeout Duration `json:"timeout"`
}

// Credential specifies the user that the server runs as. It requires the guard to run as root.
type Credential struct {
	UID    uint32   `json:"uid"`
	GID    uint32   `json:"gid"`
	Groups []uint32 `json:"groups,omitempty"`
}

// Deadline is the time until which the server may accept writes. When sent as a request, it
// declares the running server writable, or extends or shortens the existing deadline.
type Deadline struct {
	// Left is the time remaining until the deadline. Zero or less revokes the permission to write,
	// and immediately stops a server that was declared writable.
	Left Duration `json:"left"`
	// At is the instant from which Left is measured, read before the request is sent. Default: the
	// time at which the guard reads the request.
	At *Instant `json:"at,omitempty"`
}

// until returns the instant of the deadline. Readings of At that lie in the future are clamped to
// now.
func (d Deadline) until(now Instant) Instant {
	at := now
	if d.At != nil {
		at = at.earlier(*d.At)
	}
	return at.Add(time.Duration(d.Left))
}

// Ahead returns the time remaining until the deadline. It is zero or negative if the deadline has
// passed.
func (d Deadline) Ahead(now Instant) time.Duration { return d.until(now).Left(now) }

// Stop is a request to stop the server.
type Stop struct {
	Mode StopMode `json:"mode"`
}

// StopMode is a shutdown mode.
type StopMode string

const (
	// StopFast terminates all sessions and shuts down cleanly, without a time limit.
	StopFast StopMode = "fast"
	// StopImmediate sends SIGQUIT, followed by SIGKILL after Config.KillAfter.
	StopImmediate StopMode = "immediate"
)

// Response is the response to the request with the same ID. It contains either the resulting status
// or an error.
type Response struct {
	ID     uint64  `json:"id,omitempty"`
	Status *Status `json:"status,omitempty"`
	Error  *Error  `json:"error,omitempty"`
}

// Status is the status of the guard and its server.
type Status struct {
	State State `json:"state"`
	// Pid is the process ID of the postmaster, or zero before startup. It remains set after the
	// postmaster exits.
	Pid int `json:"pid,omitempty"`
	// Writable reports whether the server was declared writable. Left is the time until its
	// deadline, and is zero or negative if the deadline has passed.
	Writable bool     `json:"writable,omitempty"`
	Left     Duration `json:"left,omitempty"`
	// Exit describes how the postmaster exited. It is empty until then.
	Exit string `json:"exit,omitempty"`
}

// State is the state of the server.
type State string

const (
	// StateIdle means that the server has not been started.
	StateIdle State = "idle"
	// StateRunning means that the server has been started.
	StateRunning State = "running"
	// StateStopping lasts from the first shutdown signal, or the exit of the postmaster, until all
	// server processes have exited.
	StateStopping State = "stopping"
	// StateGone means that all server processes have exited and the guard is about to exit.
	StateGone State = "gone"
)

// Event is an asynchronous notification from the guard.
type Event struct {
	Kind EventKind `json:"kind"`
	Exit string    `json:"exit,omitempty"` // for EventExited; see Status.Exit
}

// EventKind is the type of an Event.
type EventKind string

const (
	// EventPassed means that the deadline has passed or was revoked, and the server is being
	// stopped.
	EventPassed EventKind = "passed"
	// EventExited means that the postmaster has exited. Other server processes may remain.
	EventExited EventKind = "exited"
	// EventGone means that all server processes have exited. The guard exits next.
	EventGone EventKind = "gone"
)

// Error is the guard's rejection of a request. Use errors.Is to compare it with the Err variables.
type Error struct {
	Code string `json:"code"`
	Text string `json:"text"`
}

// Reasons for a rejection.
var (
	// ErrBusy indicates that another agent is connected.
	ErrBusy = &Error{Code: "busy"}
	// ErrDenied indicates that the user is not authorized.
	ErrDenied = &Error{Code: "denied"}
	// ErrRequest indicates an invalid request.
	ErrRequest = &Error{Code: "request"}
	// ErrState indicates that the request requires a server and there is none, or that a server
	// already exists.
	ErrState = &Error{Code: "state"}
	// ErrPassed indicates that the deadline has passed.
	ErrPassed = &Error{Code: "passed"}
	// ErrStart indicates that the server could not be started.
	ErrStart = &Error{Code: "start"}
	// ErrWatchdog indicates that the watchdog device could not be armed.
	ErrWatchdog = &Error{Code: "watchdog"}
)

func (e *Error) Error() string { return cmp.Or(e.Text, e.Code) }

// Is reports whether target is an *Error with the same code.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Code == e.Code
}

// newError returns an error with the given text and the same code as the reason argument.
func newError(reason *Error, text string) *Error { return &Error{Code: reason.Code, Text: text} }

// message is one line sent by the guard. Only one of its parts is set.
type message struct {
	Hello *Hello `json:"hello,omitempty"`
	Event *Event `json:"event,omitempty"`
	Response
}

// Duration is a time.Duration that is encoded as a string such as "7.5s".
type Duration time.Duration

// MarshalText implements encoding.TextMarshaler.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}

// decodeRequest decodes one line. It rejects unknown fields, so that a misspelled deadline is not
// treated as no deadline.
func decodeRequest(line []byte) (Request, error) {
	var r Request
	decoder := json.NewDecoder(bytes.NewReader(line))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&r); err != nil {
		return r, err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return r, errors.New("unexpected data after the request")
	}
	return r, r.check()
}

// check validates the request.
func (r Request) check() error {
	count := 0
	for _, is := range []bool{r.Start != nil, r.Watch != nil, r.Deadline != nil, r.Stop != nil, r.Status != nil} {
		if is {
			count++
		}
	}
	switch {
	case count != 1:
		return fmt.Errorf("a request must contain exactly one of start, watch, deadline, stop and status; found %d", count)
	case r.Start != nil && len(r.Start.Argv) == 0:
		return errors.New("start: argv is empty; its first element must be the path of the executable")
	case r.Watch != nil && (r.Watch.Pid <= 0 || len(r.Watch.Stop) == 0 || r.Watch.Timeout <= 0):
		return errors.New("watch: pid, stop and timeout are required")
	case r.Start != nil && r.Start.Deadline != nil:
		return r.Start.Deadline.check()
	case r.Deadline != nil:
		return r.Deadline.check()
	case r.Stop != nil && r.Stop.Mode != StopFast && r.Stop.Mode != StopImmediate:
		return fmt.Errorf("could not stop: invalid mode %q; expected %s or %s", r.Stop.Mode, StopFast, StopImmediate)
	}
	return nil
}

func (d Deadline) check() error {
	if d.At != nil && (d.At.Boot <= 0 || d.At.Wall <= 0) {
		return errors.New("deadline: at must contain readings of both clocks, boot and wall, in nanoseconds")
	}
	return nil
}
