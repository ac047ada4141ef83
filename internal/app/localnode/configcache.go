package localnode

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/durable"
)

// CachedConfig is the node's local copy of the cluster-wide configuration. The node uses it while
// the store is unavailable, even after a restart.
type CachedConfig struct {
	Accepted record.Config `json:"accepted"`
	// Refused is the version that this node rejected, or the zero value. A restart does not retry
	// that version.
	Refused record.ConfigState `json:"refused"`
}

// refuses reports whether the stored record is the version that this node rejected.
func (k CachedConfig) refuses(stored record.Config) bool {
	return stored.Version == k.Refused.Version && stored.Nonce == k.Refused.Nonce && stored.Version > 0
}

// ConfigCache stores a CachedConfig in a file.
type ConfigCache struct{ path string }

func newConfigCache(stateDir string) ConfigCache {
	return ConfigCache{filepath.Join(stateDir, "cluster-config.json")}
}

// load reads the file. It returns the zero value if the file does not exist.
func (k ConfigCache) load() (CachedConfig, error) {
	data, err := os.ReadFile(k.path)
	if errors.Is(err, fs.ErrNotExist) {
		return CachedConfig{}, nil
	}
	if err != nil {
		return CachedConfig{}, err
	}
	var cached CachedConfig
	if err := json.Unmarshal(data, &cached); err != nil {
		return CachedConfig{}, fmt.Errorf("invalid file %s: %w; remove it", k.path, err)
	}
	return cached, nil
}

// Save replaces the file atomically and durably.
func (k ConfigCache) Save(cached CachedConfig) error {
	return durable.WriteFile(k.path, append(record.Encode(cached), '\n'))
}
