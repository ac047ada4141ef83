package localstate

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"

	"github.com/pghad/pghad/internal/durable"
)

// stateFormat is the format that this code writes and the newest that it reads.
const stateFormat = 1

// FileDisk returns a Disk that stores the state in dir/state.json. It creates dir if necessary.
//
// The committed position advances every second while clients write, and the rest of the state grows
// with the cluster's history. If only that position has changed, it is therefore saved in
// dir/committed.json. Without that file, the state is still valid, but has an earlier committed
// position.
func FileDisk(dir string) (Disk, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // the server's user must be able to traverse it
		return nil, fmt.Errorf("state directory: %w", err)
	}
	return &fileDisk{
		statePath:     filepath.Join(dir, "state.json"),
		committedPath: filepath.Join(dir, "committed.json"),
	}, nil
}

type fileDisk struct {
	statePath     string
	committedPath string

	mu      sync.Mutex // protects the fields below
	written LocalState // what this process last wrote to state.json
	digest  string     // of that file; "" before the first write
}

// committedFile is the content of committed.json.
type committedFile struct {
	// State is the digest of the state.json that the position belongs to. A position must not outlive
	// that file, which a crash, an operator or an earlier release may replace.
	State     string    `json:"state"`
	Committed Committed `json:"committed"`
}

func digestOf(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func (d *fileDisk) Load() (LocalState, error) {
	data, err := os.ReadFile(d.statePath)
	if errors.Is(err, os.ErrNotExist) {
		return LocalState{}, nil
	}
	if err != nil {
		return LocalState{}, err
	}
	var state LocalState
	if err := json.Unmarshal(data, &state); err != nil {
		return LocalState{}, fmt.Errorf("%s: %w; this file contains the node's promised term: restore it, or remove it to start a new incarnation of the node", d.statePath, err)
	}
	if state.Format > stateFormat {
		return LocalState{}, fmt.Errorf("%s has format %d, but this version of pghad supports only up to %d; upgrade this node", d.statePath, state.Format, stateFormat)
	}
	newer, err := d.loadCommitted()
	if err != nil {
		return LocalState{}, err
	}
	if newer.State == digestOf(data) {
		state.Committed = newer.Committed
	}
	return state, nil
}

func (d *fileDisk) loadCommitted() (committedFile, error) {
	var file committedFile
	data, err := os.ReadFile(d.committedPath)
	if errors.Is(err, os.ErrNotExist) {
		return file, nil
	}
	if err != nil {
		return file, err
	}
	if err := json.Unmarshal(data, &file); err != nil {
		return file, fmt.Errorf("%s: %w; remove this file to continue with an earlier committed position", d.committedPath, err)
	}
	return file, nil
}

func (d *fileDisk) Save(state LocalState) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	state.Format = stateFormat
	if d.differsOnlyInCommitted(state) {
		return d.saveCommitted(state.Committed)
	}
	return d.saveState(state)
}

// differsOnlyInCommitted reports whether state.json has the given state, apart from its committed
// position.
func (d *fileDisk) differsOnlyInCommitted(state LocalState) bool {
	state.Committed = d.written.Committed
	if state != d.written {
		return false
	}
	// A failed write may have replaced the file, and so may another process.
	data, err := os.ReadFile(d.statePath)
	return err == nil && digestOf(data) == d.digest
}

func (d *fileDisk) saveCommitted(committed Committed) error {
	data, err := json.Marshal(committedFile{State: d.digest, Committed: committed})
	if err != nil {
		return err
	}
	return durable.WriteFile(d.committedPath, append(data, '\n'))
}

func (d *fileDisk) saveState(state LocalState) error {
	data, err := json.MarshalIndent(state, "", "  ")
	if err != nil {
		return err
	}
	data = append(data, '\n')
	// After a failure, the file may not be durable even if it has the right content.
	d.digest = ""
	if err := durable.WriteFile(d.statePath, data); err != nil {
		return err
	}
	// The state can return to an earlier content, for example when a rewind clears the committed
	// position. The old position would then apply again.
	if _, err := os.Lstat(d.committedPath); !errors.Is(err, os.ErrNotExist) {
		if err := durable.Remove(d.committedPath); err != nil {
			return err
		}
	}
	d.written = state
	d.digest = digestOf(data)
	return nil
}
