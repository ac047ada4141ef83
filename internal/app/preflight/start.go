package preflight

import (
	"context"
	"log/slog"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
)

// Start runs the checks for an agent that is starting. An error means that the node cannot run.
type Start struct {
	Store  dcs.Store
	Logger *slog.Logger
	// Resumes is true if the node's own primary is running. The agent must then take its lock back
	// quickly, so only the essential checks run at once.
	Resumes bool
}

// Result holds what Start.CheckNode has found out.
type Result struct {
	Warnings  []config.Problem
	StoreErr  error  // why the store is unavailable
	BinDir    string // binaries of the cluster's version, for a new node without bin_dir
	TakesOver bool   // the node must take over its server from Patroni

	// Postponed runs the checks that Start.Resumes has left out, and logs their warnings. It is nil
	// if there are none.
	Postponed func(context.Context)
}

// CheckHost runs the checks that need only the local configuration, and returns the node's address.
func (s Start) CheckHost(ctx context.Context, base *config.Config) (localnode.Address, []config.Problem, error) {
	in := s.inspect(base)
	warnings, err := in.runAtStart(ctx, hostChecks)
	return in.at, warnings, err
}

// CheckNode runs the other checks, with a configuration that includes the cluster-wide settings.
func (s Start) CheckNode(ctx context.Context, cfg *config.Config, at localnode.Address) (Result, error) {
	in := s.inspect(cfg)
	in.at = at
	warnings, err := in.runAtStart(ctx, nodeChecks)
	if err != nil {
		return Result{}, err
	}
	result := Result{
		Warnings:  warnings,
		StoreErr:  in.stored.err,
		BinDir:    in.stored.binDir,
		TakesOver: in.takesOver,
	}
	if s.Resumes {
		result.Postponed = func(ctx context.Context) {
			LogWarnings(ctx, s.Logger, in.runPostponed(ctx))
		}
	}
	return result, nil
}

func (s Start) inspect(cfg *config.Config) *inspection {
	return &inspection{occasion: forStart, cfg: cfg, store: s.Store, logger: s.Logger, resumes: s.Resumes}
}
