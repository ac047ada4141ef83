package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// startConfig is the configuration that a node starts with.
type startConfig struct {
	base        *config.Config // the local configuration
	config      *config.Config // base merged with the chosen cluster-wide record
	cached      cachedConfig
	loaded      cachedConfig // the cache as it was read from disk
	configCache configCache
	problem     string // why the record in the store was rejected
	binDir      string // see storeView

	takesOver bool // the server is taken over from Patroni; see checkTakeOver

	grow []string // the clone command after a major upgrade; see replace.Agent.PrepareClone

	grace *replace.ClaimGrace

	// older holds the configurations to fall back to, in order of preference, if PostgreSQL rejects
	// the chosen configuration.
	older []candidate
}

// candidate is a merged configuration and the cluster-wide record that it includes.
type candidate struct {
	config *config.Config
	stored record.Config
}

// newStart chooses the cluster-wide record to start with. It prefers the record in the store, then
// the cached record, and otherwise uses none. An invalid record never prevents startup.
func newStart(ctx context.Context, base *config.Config, store dcs.Store, logger *slog.Logger) startConfig {
	start := startConfig{base: base, configCache: newConfigCache(base.Postgres.StateDir)}
	var err error
	if start.cached, err = start.configCache.load(); err != nil {
		logger.WarnContext(ctx, "could not read the cached cluster-wide configuration", "error", err)
	}
	start.loaded = start.cached
	stored := start.cached.Accepted
	read, readErr, storeErr := readRecord(ctx, base, store)
	if storeErr != nil {
		logger.WarnContext(ctx, "could not read the cluster-wide configuration; starting with the cached version",
			"version", stored.Version, "error", storeErr)
	} else {
		stored, readErr = chooseRecord(start.cached.Accepted, read, readErr)
	}
	if readErr == nil && start.cached.refuses(stored) {
		readErr = errors.New(start.cached.Refused.Problem)
		stored = start.cached.Accepted
	}
	for _, wanted := range []record.Config{stored, start.cached.Accepted, {}} {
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

func (s *startConfig) with(stored record.Config) (candidate, error) {
	if stored.Version == 0 {
		return candidate{config: s.base}, nil
	}
	decoded, err := config.DecodeRecord(stored)
	if err != nil {
		return candidate{}, err
	}
	merged, err := s.base.WithRecord(decoded)
	return candidate{merged, stored}, err
}

func (s *startConfig) use(next candidate) {
	s.config = next.config
	s.cached.Accepted = next.stored
	s.older = s.older[1:]
}

func (s *startConfig) refused(ctx context.Context, logger *slog.Logger, version uint64, why error) {
	s.problem = config.InKeys(why.Error())
	logger.ErrorContext(ctx, "cluster-wide configuration was rejected; starting without it", "version", version, "problem", s.problem)
}

// open creates the controller. It falls back to an older record if PostgreSQL rejects the
// parameters of the chosen one.
func (s *startConfig) open(ctx context.Context, at address, logger *slog.Logger) (*pgctl.Controller, error) {
	for {
		wanted := controllerConfig(s.config, at, s.binDir, logger)
		wanted.ReuseCommand = s.grow
		controller, err := pgctl.New(wanted)
		version := s.config.Record().Version()
		if err == nil || version == 0 || len(s.older) == 0 || !errors.Is(err, pg.ErrParameter) {
			return controller, err
		}
		s.refused(ctx, logger, version, err)
		for len(s.older) > 1 && s.older[0].stored.Version == version {
			s.older = s.older[1:]
		}
		s.use(s.older[0])
	}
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
	read.Value, recordErr = record.DecodeConfig(keys.Config(), kv.Value)
	return read, recordErr, nil
}
