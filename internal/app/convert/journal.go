// Package convert moves a running server from its systemd service to pghad (pghad init --existing),
// and back (pghad leave).
//
// The command inspects the server and prepares everything while clients continue. The handover itself
// runs in a systemd unit, so that it outlives the terminal and resumes after a crash or a reboot. A
// Journal records its phase, and every phase can be repeated.
package convert

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/timectx"
)

// Phase is the state of a handover. Journal.step has the transitions.
type Phase string

// These are the phases of a conversion, and then those of a departure.
const (
	Configuring Phase = "configuring" // the node's files may be incomplete, and none has left the host
	Waiting     Phase = "waiting"     // the old service runs the server
	stopping    Phase = "stopping"
	starting    Phase = "starting"
	reverting   Phase = "reverting"
	Managed     Phase = "managed" // pghad runs the server

	prepared  Phase = "prepared"
	recording Phase = "recording" // the store may have recorded the departure
	leaving   Phase = "leaving"
	Left      Phase = "left"
)

// Journal is the state of the last handover on this host. It contains no secrets. Its JSON is stored.
type Journal struct {
	Phase    Phase         `json:"phase"`
	Failure  string        `json:"failure,omitempty"`  // why the handover was undone
	Retrying string        `json:"retrying,omitempty"` // why the current phase is being repeated
	Progress []string      `json:"progress,omitempty"` // lines for the operator
	Service  setup.Service `json:"service"`
	DataDir  string        `json:"data_dir"`
	StateDir string        `json:"state_dir"`

	// These fields belong to a conversion.
	Arguments string `json:"arguments,omitempty"` // the Digest of the command's arguments
	Settings  string `json:"settings,omitempty"`  // the Digest of what the nodes' files took from the server
	Role      string `json:"role,omitempty"`      // the replication role, which remains after a fallback
	BinDir    string `json:"bin_dir,omitempty"`
	// Others lists the services, apart from Service, that would start the data directory.
	Others []setup.Service `json:"others,omitempty"`
	// Origin remains after the conversion. It is nil on the other hosts, and if bd004cca has converted.
	Origin *origin `json:"origin,omitempty"`

	// These fields belong to a departure.
	Primary     quorum.Member `json:"primary,omitzero"`
	Maintenance bool          `json:"maintenance,omitempty"` // the operator had turned it on
	Superuser   string        `json:"superuser,omitempty"`
	Database    string        `json:"database,omitempty"`
	Port        string        `json:"port,omitempty"`
	Slots       []string      `json:"slots,omitempty"`  // pghad's replication slots; also for a fallback
	Roles       []string      `json:"roles,omitempty"`  // the roles that can no longer log in
	Suffix      string        `json:"suffix,omitempty"` // of the files that are taken out of use
	// Untouched lists the names of the server's earlier files that a departure uses as they are.
	Untouched []string `json:"untouched,omitempty"`
	// Targets holds the future paths of the files in standaloneDir, by name.
	Targets map[string]string `json:"targets,omitempty"`

	place setup.Place
}

const (
	unit         = "pghad-handover.service"
	agentUnit    = "pghad.service"
	pollInterval = 100 * time.Millisecond
)

// journalFile is next to the node's configuration file.
func journalFile(place setup.Place) host.StateFile[Journal] {
	return host.StateFile[Journal]{
		Path:   filepath.Join(place.Dir(), "handover.json"),
		Remedy: "restore its content, because it records which service may run PostgreSQL",
	}
}

// Load reads the journal. Its Phase is empty if there is none.
func Load(place setup.Place) (*Journal, error) {
	file := journalFile(place)
	if osuser.Exposed(file.Path) { // Root writes and starts the units that the file describes.
		return nil, fmt.Errorf("the user %s can change %s; give its directory to root", place.Owner.Name, file.Path)
	}
	j, _, err := file.Read()
	if err != nil {
		return nil, err
	}
	j.place = place
	return &j, nil
}

// Save stores the journal with a new phase. The file belongs to root; see Load.
func (j *Journal) Save(phase Phase) error {
	j.Phase = phase
	return journalFile(j.place).WriteWith(*j, func(path string, data []byte) error {
		return j.place.WriteSystemFile(path, string(data))
	})
}

// Discard removes the journal and the node's files in the phase Configuring.
func (j *Journal) Discard() error {
	if err := j.place.Discard(); err != nil {
		return err
	}
	return osuser.AsRoot(func() error { return os.Remove(journalFile(j.place).Path) })
}

// Clear forgets a completed departure, so that the server can be converted again. It saves nothing.
func (j *Journal) Clear() { *j = Journal{DataDir: j.DataDir, place: j.place} }

// Converting reports whether a handover to pghad is in progress.
func (j *Journal) Converting() bool {
	return j.Phase == stopping || j.Phase == starting || j.Phase == reverting
}

// Departing reports whether a departure is in progress or complete.
func (j *Journal) Departing() bool {
	return j.Phase == recording || j.Phase == leaving || j.Phase == Left
}

// settled reports whether the handover has succeeded or has been undone.
func (j *Journal) settled() bool {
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

// report adds a line for the command that waits for the handover.
func (j *Journal) report(line string) {
	if slices.Contains(j.Progress, line) { // The phase is being repeated.
		return
	}
	j.Progress = append(j.Progress, line)
	_ = j.Save(j.Phase) // The handover continues, and Run reports the failure.
}

// Detach starts the unit that calls Run, and waits for its result, which replaces j. It calls say
// for each line of Progress.
func (j *Journal) Detach(ctx context.Context, say func(line string)) error {
	if err := j.startUnit(ctx); err != nil {
		return err
	}
	if err := j.awaitUnit(ctx, say); err != nil {
		return err
	}
	_ = j.place.Systemctl(ctx, "daemon-reload") // This only makes systemd forget the unit, whose file is gone.
	return nil
}

func (j *Journal) startUnit(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("could not locate the pghad binary: %w", err)
	}
	definition := fmt.Sprintf(unitTemplate, program)
	if err := j.place.WriteSystemFile(filepath.Join(setup.UnitDir, unit), definition); err != nil {
		return err
	}
	if err := j.place.Systemctl(ctx, "daemon-reload"); err != nil {
		return err
	}
	return j.place.Systemctl(ctx, "start", unit)
}

// awaitUnit reloads j until the unit has finished. It stops waiting for a unit that keeps failing,
// which systemd continues to restart.
func (j *Journal) awaitUnit(ctx context.Context, say func(line string)) error {
	const retryTimeout = 30 * time.Second
	start := time.Now()
	said := 0
	for {
		if err := timectx.Pause(ctx, 5*pollInterval); err != nil {
			return fmt.Errorf("interrupted; %w", errUnfinished)
		}
		// The state is read first, so that the journal of an inactive unit is its final one.
		state := j.place.Property(ctx, unit, "ActiveState")
		now, err := Load(j.place)
		if err != nil {
			return err
		}
		*j = *now
		for ; said < len(j.Progress); said++ {
			say(j.Progress[said])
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
func (j *Journal) Run(ctx context.Context) error {
	// The unit is enabled so that the handover resumes after a reboot.
	if err := j.place.Systemctl(ctx, "enable", "--no-reload", unit); err != nil {
		return err
	}
	for j.Phase != "" && !j.settled() {
		next, err := j.step(ctx)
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
	if err := j.place.Systemctl(ctx, "disable", "--no-reload", unit); err != nil {
		return nil //nolint:nilerr // at the next boot, the unit finds nothing to do and tries again
	}
	return osuser.AsRoot(func() error { return os.Remove(filepath.Join(setup.UnitDir, unit)) })
}

// step performs the current phase and returns the next one.
func (j *Journal) step(ctx context.Context) (Phase, error) {
	switch j.Phase {
	case Waiting:
		return j.orFail(j.prepareStop(ctx), stopping, Waiting), nil
	case stopping:
		return j.orFail(j.stopOldService(ctx), starting, reverting), nil
	case starting:
		return j.startUnderAgent(ctx)
	case reverting:
		return Waiting, j.revert(ctx)
	case prepared, recording:
		return j.recordDeparture(ctx)
	case leaving:
		return Left, j.startStandalone(ctx)
	default:
		return "", fmt.Errorf("unexpected phase %q in %s", j.Phase, journalFile(j.place).Path)
	}
}

// orFail returns next, or else notes the error and returns fallback.
func (j *Journal) orFail(err error, next, fallback Phase) Phase {
	if err == nil {
		return next
	}
	j.Failure = err.Error()
	return fallback
}
