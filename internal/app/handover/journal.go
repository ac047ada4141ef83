// Package handover moves a running server between its systemd service and pghad. It holds what the
// two directions have in common: package convert implements pghad init --existing, and package
// leave implements pghad leave.
//
// A command inspects the server and prepares everything while clients continue. The handover itself
// runs in a systemd unit, so that it outlives the terminal and resumes after a crash or a reboot. A
// Journal records its phase, and every phase can be repeated.
package handover

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/timectx"
)

// Phase is the state of a handover. Operation.Step has the transitions.
type Phase string

// These are the phases of a conversion, and then those of a departure.
const (
	Configuring Phase = "configuring" // the node's files may be incomplete, and none has left the host
	Waiting     Phase = "waiting"     // the old service runs the server
	Stopping    Phase = "stopping"
	Starting    Phase = "starting"
	Reverting   Phase = "reverting"
	Managed     Phase = "managed" // pghad runs the server

	Prepared  Phase = "prepared"
	Recording Phase = "recording" // the store may have recorded the departure
	Leaving   Phase = "leaving"
	Left      Phase = "left"
)

// Journal is the part of handover.json that conversions and departures share. Each Operation embeds
// it, and adds its own fields to the same JSON object. The file contains no secrets.
type Journal[H Host] struct {
	Phase    Phase         `json:"phase"`
	Failure  string        `json:"failure,omitempty"`  // why the handover was undone
	Retrying string        `json:"retrying,omitempty"` // why the current phase is being repeated
	Progress []string      `json:"progress,omitempty"` // lines for the operator
	Service  setup.Service `json:"service"`
	DataDir  string        `json:"data_dir"`
	StateDir string        `json:"state_dir"`
	Slots    []string      `json:"slots,omitempty"` // pghad's replication slots
	// Arguments is the Digest of the arguments of the conversion. It must outlast a departure that was
	// refused, because the command can still be repeated then.
	Arguments string `json:"arguments,omitempty"`
	// Origin remains after the conversion. It is nil on the other hosts, and if bd004cca has converted.
	Origin *Origin `json:"origin,omitempty"`

	Place setup.Place `json:"-"`
	Host  H           `json:"-"`
	// Effects lets a test interrupt a phase between two changes of files.
	Effects host.Effects `json:"-"`

	operation Operation
}

// Operation is a conversion or a departure. Its JSON is stored.
type Operation interface {
	// Step performs the current phase and returns the next one.
	Step(ctx context.Context) (Phase, error)
}

// AgentUnit is the unit that runs pghad.
const AgentUnit = "pghad.service"

const (
	unit         = "pghad-handover.service"
	pollInterval = 100 * time.Millisecond
)

// journalFile is next to the node's configuration file.
func journalFile[T any](place setup.Place) host.StateFile[T] {
	return host.StateFile[T]{
		Path:   filepath.Join(place.Dir(), "handover.json"),
		Remedy: "restore its content, because it records which service may run PostgreSQL",
	}
}

// Read decodes the journal of the last handover on this host. Its Phase is empty if there is none.
func Read[T any](place setup.Place) (*T, error) {
	file := journalFile[T](place)
	if osuser.Exposed(file.Path) { // Root writes and starts the units that the file describes.
		return nil, fmt.Errorf("the user %s can change %s; give its directory to root", place.Owner.Name, file.Path)
	}
	content, _, err := file.Read()
	return &content, err
}

// Bind connects a journal to its host, and to the operation that embeds it.
func (j *Journal[H]) Bind(place setup.Place, on H, operation Operation) {
	j.Place = place
	j.Host = on
	j.operation = operation
}

// Path returns the path of the journal.
func (j *Journal[H]) Path() string { return journalFile[Operation](j.Place).Path }

// Save stores the operation with a new phase. The file belongs to root; see Read.
func (j *Journal[H]) Save(phase Phase) error {
	j.Phase = phase
	return journalFile[Operation](j.Place).WriteWith(j.operation, func(path string, data []byte) error {
		return j.Host.WriteSystemFile(path, string(data))
	})
}

// Converting reports whether a handover to pghad is in progress.
func (j *Journal[H]) Converting() bool {
	return j.Phase == Stopping || j.Phase == Starting || j.Phase == Reverting
}

// Departing reports whether a departure is in progress or complete.
func (j *Journal[H]) Departing() bool {
	return j.Phase == Recording || j.Phase == Leaving || j.Phase == Left
}

// settled reports whether the handover has succeeded or has been undone.
func (j *Journal[H]) settled() bool {
	undone := j.Phase == Waiting && j.Failure != ""
	return j.Phase == Managed || j.Phase == Left || undone
}

var errUnfinished = errors.New("the handover continues in the background; see journalctl -u " + unit + ", and repeat this command")

// unitTemplate is the unit that calls Run. Its argument is the path of pghad.
const unitTemplate = `[Unit]
Description=Handover of PostgreSQL to or from pghad
StartLimitIntervalSec=0

[Service]
ExecStart=%q handover
Restart=on-failure
RestartSec=1

[Install]
WantedBy=multi-user.target
`

// Report adds a line for the command that waits for the handover.
func (j *Journal[H]) Report(line string) {
	if slices.Contains(j.Progress, line) { // The phase is being repeated.
		return
	}
	j.Progress = append(j.Progress, line)
	_ = j.Save(j.Phase) // The handover continues, and Run reports the failure.
}

// Detach starts the unit that calls Run, and waits for its result, which it loads into j. It
// shows each line of Progress.
func (j *Journal[H]) Detach(ctx context.Context, ui task.UI) error {
	if err := j.startUnit(ctx); err != nil {
		return err
	}
	if err := j.awaitUnit(ctx, ui); err != nil {
		return err
	}
	_ = j.Place.Systemctl(ctx, "daemon-reload") // This only makes systemd forget the unit, whose file is gone.
	return nil
}

func (j *Journal[H]) startUnit(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("could not locate the pghad binary: %w", err)
	}
	definition := fmt.Sprintf(unitTemplate, program)
	if err := j.Place.WriteSystemFile(filepath.Join(setup.UnitDir, unit), definition); err != nil {
		return err
	}
	if err := j.Place.Systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	return j.Place.Systemctl(ctx, "start", unit)
}

// awaitUnit reloads j until the unit has finished. It stops waiting for a unit that keeps failing,
// which systemd continues to restart.
func (j *Journal[H]) awaitUnit(ctx context.Context, ui task.UI) error {
	const retryTimeout = 30 * time.Second
	start := time.Now()
	said := 0
	for {
		if err := timectx.Pause(ctx, 5*pollInterval); err != nil {
			return fmt.Errorf("interrupted; %w", errUnfinished)
		}
		// The state is read first, so that the journal of an inactive unit is its final one.
		state := j.Place.Property(ctx, unit, "ActiveState")
		now, err := Read[Journal[H]](j.Place)
		if err != nil {
			return err
		}
		now.Bind(j.Place, j.Host, j.operation)
		*j = *now
		for ; said < len(j.Progress); said++ {
			ui.Sayf("%s", j.Progress[said])
		}
		failing := j.Retrying != "" || state == "activating" // systemd is about to restart the unit
		switch {
		case state == "inactive" && j.settled():
			return nil
		case state == "inactive":
			return fmt.Errorf("%s was stopped in the phase %s; repeat this command", unit, j.Phase)
		case failing && time.Since(start) > retryTimeout:
			return fmt.Errorf("the phase %s has failed: %s; %w", j.Phase, j.Retrying, errUnfinished)
		}
	}
}

// Run performs the remaining phases. After an error, systemd calls it again.
func (j *Journal[H]) Run(ctx context.Context) error {
	// The unit is enabled so that the handover resumes after a reboot.
	if err := j.Host.Systemctl(ctx, "enable", "--no-reload", unit); err != nil {
		return err
	}
	for j.Phase != "" && !j.settled() {
		next, err := j.operation.Step(ctx)
		j.Retrying = ""
		if err != nil {
			next = j.Phase
			j.Retrying = err.Error()
		}
		if ctx.Err() != nil { // A step that a shutdown has interrupted proves nothing.
			return ctx.Err()
		}
		// The journal is also saved after a failure, so that the waiting command can report it.
		errSave := j.Save(next)
		if err := errors.Join(err, errSave); err != nil {
			return err
		}
	}
	if err := j.Host.Systemctl(ctx, "disable", "--no-reload", unit); err != nil {
		return nil //nolint:nilerr // at the next boot, the unit finds nothing to do and tries again
	}
	return j.Host.RemoveSystemFile(filepath.Join(setup.UnitDir, unit))
}

// OrFail returns next, or else notes the error and returns fallback.
func (j *Journal[H]) OrFail(err error, next, fallback Phase) Phase {
	if err == nil {
		return next
	}
	j.Failure = err.Error()
	return fallback
}

// CheckHost returns an error unless a handover can run on this host.
func CheckHost(ctx context.Context, place setup.Place) error {
	if !osuser.Privileged() || !place.Managed(ctx) {
		return task.Usage(errors.New("this command requires sudo, pghad's systemd unit and the configuration file " + setup.DefaultFile))
	}
	return nil
}

// Refusal marks an error that precedes every change.
func Refusal(err error) error {
	return task.Refused(fmt.Errorf("%w\nnothing was changed", err))
}
