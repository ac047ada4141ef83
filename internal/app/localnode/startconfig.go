package localnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/stored"
)

// StartConfig is the configuration that a node starts with.
type StartConfig struct {
	Base    *config.Config // the local configuration
	Config  *config.Config // Base merged with the chosen cluster-wide record
	Cached  CachedConfig
	Loaded  CachedConfig // the cache as it was read from disk
	Cache   ConfigCache
	Problem string // why the record in the store was rejected
	Exposed bool   // see dcs.Exposure

	// older holds the configurations to fall back to, in order of preference, if PostgreSQL rejects
	// the chosen configuration.
	older []candidate
}

// candidate is a merged configuration and the cluster-wide record that it includes.
type candidate struct {
	config *config.Config
	cached CachedConfig
}

// ChooseConfig chooses the cluster-wide record to start with. It prefers the record in the store,
// then the cached record, and otherwise uses none. An invalid record never prevents startup.
func ChooseConfig(ctx context.Context, base *config.Config, store dcs.Store, logger *slog.Logger) StartConfig {
	start := StartConfig{Base: base, Cache: newConfigCache(base.Postgres.StateDir), Exposed: dcs.Exposure(store) != nil}
	var err error
	if start.Cached, err = start.Cache.load(); err != nil {
		logger.WarnContext(ctx, "could not read the cached cluster-wide configuration", "error", err)
	}
	start.Loaded = start.Cached
	stored := start.Cached.Accepted
	read, readErr, storeErr := readRecord(ctx, base, store)
	if storeErr != nil {
		logger.WarnContext(ctx, "could not read the cluster-wide configuration; starting with the cached version",
			"version", stored.Version, "error", storeErr)
	} else {
		stored, readErr = ChooseRecord(start.Cached.Accepted, read, readErr)
	}
	if readErr == nil && start.Cached.Refuses(stored) {
		readErr = errors.New(start.Cached.Refused.Problem)
		stored = start.Cached.Accepted
	}
	for _, wanted := range []record.Config{stored, start.Cached.Accepted, {}} {
		if next, err := start.with(wanted); err == nil {
			start.older = append(start.older, next)
		} else if readErr == nil {
			readErr = err
		}
	}
	if readErr != nil {
		start.refused(ctx, logger, read.Value.Version, readErr)
	}
	start.use(start.older[0])
	return start
}

// FallBack rejects the chosen cluster-wide record for the given reason, and chooses an older one or
// none. It returns false, and changes nothing, if there is nothing to fall back to.
func (s *StartConfig) FallBack(ctx context.Context, logger *slog.Logger, why error) bool {
	version := s.Config.Record().Version()
	if version == 0 || len(s.older) == 0 {
		return false
	}
	s.refused(ctx, logger, version, why)
	for len(s.older) > 1 && s.older[0].cached.Accepted.Version == version {
		s.older = s.older[1:]
	}
	s.use(s.older[0])
	return true
}

func (s *StartConfig) with(stored record.Config) (candidate, error) {
	// A new node has no settings in effect yet, and cannot run without those of the cluster.
	isNew := s.Loaded.Accepted.Version == 0 && !statedir.HasState(s.Base)
	cached := s.Loaded.Accept(stored, !s.Exposed || s.Base.TrustedNetwork || isNew)
	merged, err := cached.Merge(s.Base)
	return candidate{merged, cached}, err
}

func (s *StartConfig) use(next candidate) {
	s.Config = next.config
	s.Cached.Accepted, s.Cached.Held = next.cached.Accepted, next.cached.Held
	s.older = s.older[1:]
}

func (s *StartConfig) refused(ctx context.Context, logger *slog.Logger, version uint64, why error) {
	s.Problem = configkey.InKeys(why.Error())
	logger.ErrorContext(ctx, "cluster-wide configuration was rejected; starting without it", "version", version, "problem", s.Problem)
}

// readRecord reads the cluster-wide record. recordErr reports a record that cannot be decoded, and
// storeErr an unavailable store.
func readRecord(ctx context.Context, cfg *config.Config, store dcs.Store) (read record.Rec[record.Config], recordErr, storeErr error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return read, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	kv, err := store.Get(ctx, keys.Config())
	switch {
	case errors.Is(err, dcs.ErrNotFound):
		return read, nil, nil
	case err != nil:
		return read, nil, fmt.Errorf("could not read %s: %w", keys.Config(), err)
	}
	read.Revision = kv.Revision
	read.Value, recordErr = stored.DecodeConfig(keys.Config(), kv.Value)
	return read, recordErr, nil
}

// ChooseRecord returns the record that was just read if it is newer than the accepted record. If
// that record is unreadable, missing or not newer, ChooseRecord returns the accepted record
// instead. It then also returns an error, unless the two records are the same version.
func ChooseRecord(accepted record.Config, read record.Rec[record.Config], readErr error) (record.Config, error) {
	got := read.Value
	switch {
	case readErr != nil:
		return accepted, readErr
	case got.Version == accepted.Version && got.Nonce == accepted.Nonce:
		return accepted, nil
	case got.Version == 0:
		return accepted, fmt.Errorf("the cluster-wide configuration is missing from the store, but this node uses version %d; "+
			"save it again with pghad edit-config", accepted.Version)
	case got.Version <= accepted.Version:
		return accepted, fmt.Errorf("the store has version %d (%s), but this node uses version %d (%s), so the store was restored or replaced; "+
			"save the configuration again with pghad edit-config", got.Version, got.Nonce, accepted.Version, accepted.Nonce)
	}
	return got, nil
}
