package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/ha/record"
)

// cachedConfig is the node's local copy of the cluster-wide configuration. The node uses it while
// the store is unavailable, even after a restart.
type cachedConfig struct {
	Accepted record.Config `json:"accepted"`
	// Refused is the version that this node rejected, or the zero value. A restart does not retry
	// that version.
	Refused record.ConfigState `json:"refused"`
}

// refuses reports whether the stored record is the version that this node rejected.
func (k cachedConfig) refuses(stored record.Config) bool {
	return stored.Version == k.Refused.Version && stored.Nonce == k.Refused.Nonce && stored.Version > 0
}

// configCache stores a cachedConfig in a file.
type configCache struct{ path string }

func newConfigCache(stateDir string) configCache {
	return configCache{filepath.Join(stateDir, "cluster-config.json")}
}

// load reads the file. It returns the zero value if the file does not exist.
func (k configCache) load() (cachedConfig, error) {
	data, err := os.ReadFile(k.path)
	if errors.Is(err, fs.ErrNotExist) {
		return cachedConfig{}, nil
	}
	if err != nil {
		return cachedConfig{}, err
	}
	var cached cachedConfig
	if err := json.Unmarshal(data, &cached); err != nil {
		return cachedConfig{}, fmt.Errorf("invalid file %s: %w; remove it", k.path, err)
	}
	return cached, nil
}

// save replaces the file atomically and durably.
func (k configCache) save(cached cachedConfig) error {
	dir := filepath.Dir(k.path)
	file, err := os.CreateTemp(dir, filepath.Base(k.path)+".*")
	if err != nil {
		return err
	}
	_, err = file.Write(append(record.Encode(cached), '\n'))
	err = errors.Join(err, file.Sync(), file.Close())
	if err == nil {
		err = os.Rename(file.Name(), k.path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return syncDirectory(dir)
}

func syncDirectory(dir string) error {
	file, err := os.Open(dir) //nolint:gosec // the path comes from the configuration
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}
