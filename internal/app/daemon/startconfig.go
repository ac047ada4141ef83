package daemon

import (
	"context"
	"errors"
	"log/slog"

	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// startConfig is the configuration that a node starts with, and what the start has found out.
type startConfig struct {
	localnode.StartConfig

	binDir    string   // see preflight.Result
	takesOver bool     // see preflight.Result
	grow      []string // the clone command after a major upgrade; see replace.Agent.PrepareClone
	grace     *replace.ClaimGrace
}

// open creates the controller. It falls back to an older record if PostgreSQL rejects the
// parameters of the chosen one.
func (s *startConfig) open(ctx context.Context, at localnode.Address, logger *slog.Logger) (*pgctl.Controller, error) {
	for {
		wanted := localnode.ControllerConfig(s.Config, at, s.binDir, logger)
		wanted.ReuseCommand = s.grow
		controller, err := pgctl.New(wanted)
		if !errors.Is(err, pg.ErrParameter) {
			return controller, err
		}
		if !s.FallBack(ctx, logger, err) {
			return nil, err
		}
	}
}
