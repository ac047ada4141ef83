package record

import (
	"time"

	"github.com/pghad/pghad/pg"
)

// SwitchoverPhase is the plain-text value of `switchover/state`, the phase of the current or most
// recent switchover. It is always written together with `switchover/master`.
type SwitchoverPhase string

const (
	SwitchoverNone      SwitchoverPhase = ""          // no switchover has ever been requested
	SwitchoverScheduled SwitchoverPhase = "scheduled" // requested; starts immediately or when it is due
	SwitchoverPreparing SwitchoverPhase = "preparing" // the primary waits for the target; writes continue
	SwitchoverStopping  SwitchoverPhase = "stopping"  // the primary is stopping its server; rollback is still possible
	SwitchoverCommitted SwitchoverPhase = "committed" // the target must take over; rollback is no longer possible
	SwitchoverDone      SwitchoverPhase = "done"
	SwitchoverFailed    SwitchoverPhase = "failed" // refused or rolled back; see Switchover.Reason
)

// Open reports whether a switchover is requested or in progress.
func (p SwitchoverPhase) Open() bool {
	switch p {
	case SwitchoverScheduled, SwitchoverPreparing, SwitchoverStopping, SwitchoverCommitted:
		return true
	default:
		return false
	}
}

// MaintenanceMode is the plain-text value of `maintenance`.
type MaintenanceMode string

const (
	MaintenanceOff     MaintenanceMode = ""
	MaintenanceOn      MaintenanceMode = "enable"
	MaintenanceLeaving MaintenanceMode = "disable" // ends when the node in `maintenance/master` confirms
)

// ScheduledRestart is a server restart at a given time, as in Patroni. The restart happens only if
// the server then matches all of the other fields that are not zero.
type ScheduledRestart struct {
	At        time.Time `json:"schedule"`
	Role      string    `json:"role,omitempty"`             // primary or replica
	OlderThan int       `json:"postgres_version,omitempty"` // only if the server is older than this version, such as 150018
	Pending   bool      `json:"restart_pending,omitempty"`  // only if changed settings require a restart
}

// Progress is the progress of an operation whose duration depends on the size of the server.
type Progress struct {
	// How is rewind, clone, archive or recovery. It is startup, checkpoint, shutdown or promotion for
	// an operation whose size is unknown, which has no Total.
	How   string   `json:"how"`
	From  string   `json:"from"` // host:port of the source, if there is one
	Done  uint64   `json:"done_bytes"`
	Total uint64   `json:"total_bytes"` // may be an estimate
	Left  Duration `json:"left,omitzero"`
	// Elapsed and Stalled are set for an operation of unknown size. They are the time since it began
	// and the time since it last advanced.
	Elapsed Duration `json:"elapsed,omitzero"`
	Stalled Duration `json:"stalled,omitzero"`
}

// Percent returns the completed percentage.
func (p Progress) Percent() int {
	if p.Total == 0 {
		return 0
	}
	return int(100 * float64(p.Done) / float64(p.Total))
}

// Duration is a time.Duration that is encoded in JSON with its unit, such as "10s".
type Duration time.Duration

// MarshalText formats the duration with its unit.
func (d Duration) MarshalText() ([]byte, error) { return []byte(time.Duration(d).String()), nil }

// UnmarshalText parses a duration with its unit.
func (d *Duration) UnmarshalText(text []byte) error {
	parsed, err := time.ParseDuration(string(text))
	*d = Duration(parsed)
	return err
}

// Source describes the upstream server of a standby leader.
type Source struct {
	Address  string      `json:"address"` // host:port
	Primary  bool        `json:"primary"` // the server is a primary, not a standby
	Timeline pg.Timeline `json:"timeline,omitempty"`
	Streams  bool        `json:"streams"`
	// Lag is the number of bytes of WAL by which the standby leader is behind the source.
	Lag uint64 `json:"lag_bytes"`
	// Trouble explains why the standby leader is not streaming, or is "".
	Trouble string `json:"trouble,omitempty"`
}

// VoidReplacement describes a data replacement that was canceled because it might have discarded
// commits that were made after the operator confirmed it.
type VoidReplacement struct {
	Node   string          `json:"node"`
	Cause  GenerationCause `json:"cause"`
	What   string          `json:"what"` // description of the replacement
	By     string          `json:"by"`
	At     string          `json:"at"` // when the node canceled it, in RFC 3339 format
	Reason string          `json:"reason"`
	// Dir is the directory in which the node retains the restored data, or "" if there is none.
	Dir string `json:"dir,omitempty"`
}

// GenerationCause is the reason for a data replacement. The values are stable.
type GenerationCause string

const (
	GenerationUpgraded GenerationCause = "upgraded"   // converted from the previous data by pg_upgrade
	GenerationRestored GenerationCause = "restored"   // restored from a backup
	GenerationUndone   GenerationCause = "taken-back" // the data from before an upgrade or restore
)
