package localnode

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// CachedConfig is the node's local copy of the cluster-wide configuration. The node uses it while
// the store is unavailable, even after a restart.
type CachedConfig struct {
	Accepted record.Config `json:"accepted"`
	// Refused is the version that this node rejected, or the zero value. After a restart, the node
	// retries that version only once its server runs.
	Refused record.ConfigState `json:"refused"`
	// Held, unless it is nil, has the access rules and parameters that stay in effect instead of those
	// of Accepted, which came from an unprotected store.
	Held exposure.Values `json:"held,omitzero"`
}

// Accept returns the cache after the node has applied a record. Without trust in the store, the
// access rules and parameters remain those that are in effect.
func (k CachedConfig) Accept(stored record.Config, trusted bool) CachedConfig {
	next := CachedConfig{Accepted: stored}
	if now := k.values(); !trusted && stored.Version > 0 && !exposure.SameAccess(now, stored.Values) {
		next.Held = exposure.Access(now)
	}
	return next
}

func (k CachedConfig) values() exposure.Values {
	if k.Held == nil {
		return k.Accepted.Values
	}
	return exposure.WithAccess(k.Accepted.Values, k.Held)
}

// Merge returns the local configuration with the cluster-wide settings that are in effect.
func (k CachedConfig) Merge(base *config.Config) (*config.Config, error) {
	if k.Accepted.Version == 0 {
		return base, nil
	}
	inEffect := k.Accepted
	inEffect.Values = k.values()
	decoded, err := config.DecodeRecord(inEffect)
	if err != nil {
		return nil, err
	}
	return base.WithRecord(decoded)
}

// HeldProblem returns the value of record.ConfigState.Problem while changes are held, or "".
func (k CachedConfig) HeldProblem() string {
	if k.Held == nil {
		return ""
	}
	return operation.ConfigProblem(k.Accepted.Version, "the store is unprotected, so its changes of "+exposure.AccessKeys+" wait; "+
		"review them with pghad show-config --record --show-secrets, and then protect the store or set trusted_network: true")
}

// Refuses reports whether the stored record is the version that this node rejected.
func (k CachedConfig) Refuses(stored record.Config) bool {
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
	return durable.WriteFile(k.path, append(stored.Encode(cached), '\n'))
}
