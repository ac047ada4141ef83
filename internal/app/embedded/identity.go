package embedded

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
)

// identity is the random ID of an etcd cluster that is being bootstrapped. It is stored on disk
// until this member starts, so that a member that restarts during bootstrap still reports the same
// ID to the others.
type identity struct {
	path string

	mu    sync.Mutex // protects value and the file
	value string
}

// openIdentity loads the stored identity. If there is none, the member whose name sorts first
// generates one.
func openIdentity(cfg *config.Config) (*identity, error) {
	i := &identity{path: filepath.Join(cfg.DCS.Embedded.DataDir, "identity")}
	data, err := os.ReadFile(i.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("could not read the store identity: %w", err)
	}
	i.value = strings.TrimSpace(string(data))
	if i.value == "" && cfg.Node == slices.Min(slices.Collect(maps.Keys(cfg.DCS.Embedded.Members))) {
		return i, i.set(rand.Text())
	}
	return i, nil
}

func (i *identity) get() string {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.value
}

// set stores the value durably.
func (i *identity) set(value string) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if err := durable.WriteFile(i.path, []byte(value+"\n")); err != nil {
		return fmt.Errorf("could not save the store identity: %w", err)
	}
	i.value = value
	return nil
}

// forget removes the stored value durably.
func (i *identity) forget() error {
	if err := durable.Remove(i.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("could not remove the store identity: %w", err)
	}
	return nil
}
