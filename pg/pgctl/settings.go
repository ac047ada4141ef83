package pgctl

import (
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
)

// settingsRecord holds the settings that the controller has been told to apply, both in memory and
// in the state directory.
type settingsRecord struct {
	*base

	// The fields below are protected by mu.
	wanted    conf.State // in effect, being applied, or to be applied at the next start
	confirmed conf.State // the settings that the server was last seen to have in effect
}

func (r *settingsRecord) settingsFile() host.StateFile[conf.State] {
	return host.NewStateFile[conf.State](r.cfg.account, r.statePath("settings.json"))
}

// load reads the settings that a previous controller saved. If the state file is corrupt, it
// reconstructs them from the managed configuration file under a new revision. The new revision
// forces the settings to be reapplied to a running server before anything relies on them.
func (r *settingsRecord) load() (conf.State, error) {
	noted, _, err := r.settingsFile().Read()
	if !errors.Is(err, host.ErrDamaged) {
		return noted, err
	}
	text, unreadable := host.ReadIfExists(r.dataPath(conf.ManagedFile))
	if unreadable != nil {
		return noted, errors.Join(err, unreadable)
	}
	state, complete := conf.StateOf(text)
	if running, unknown := process.Running(r.cfg.DataDir); !complete && (running != 0 || unknown != nil) {
		return state, fmt.Errorf("%w, and stop PostgreSQL, because its synchronous_standby_names cannot be determined", err)
	}
	r.log.Warn("recovering the server's settings from its configuration file", "error", err.Error())
	return state, nil
}

func (r *settingsRecord) current() conf.State {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.wanted
}

// confirm records that a session on the server has reported the given settings revision, and
// reports whether that is the current revision.
func (r *settingsRecord) confirm(revision string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.confirmLocked(revision)
}

// confirmLocked is like confirm. The caller must hold mu.
func (r *settingsRecord) confirmLocked(revision string) bool {
	if revision != r.wanted.Shown() {
		return false
	}
	r.confirmed = r.wanted
	return true
}

// gateOf reports whether client access is open on a server that shows the given revision. For an
// unknown revision, which neither this controller nor the previous one recorded, it assumes that
// access is closed. OpenGate then establishes a known state.
func (r *settingsRecord) gateOf(revision string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch revision {
	case r.wanted.Shown():
		return r.wanted.GateOpen
	case r.confirmed.Shown():
		return r.confirmed.GateOpen
	}
	return false
}

// remember saves s durably and then makes it the current settings.
func (r *settingsRecord) remember(s conf.State) error {
	if err := r.settingsFile().Write(s); err != nil {
		return err
	}
	r.mu.Lock()
	r.wanted = s
	r.mu.Unlock()
	return nil
}
