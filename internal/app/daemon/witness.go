package daemon

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// nodeController controls the node's server. It is a bootstrapController on a database server, and
// a witnessController on a witness.
type nodeController interface {
	ha.PostgresController
	Reconfigure(ctx context.Context, s pgctl.Settings) error
	Warnings(ctx context.Context) ([]pg.Warning, error)
	Close() error
}

// openController creates the controller for the kind of node that the configuration describes.
func (s *startConfig) openController(ctx context.Context, at localnode.Address, logger *slog.Logger) (nodeController, error) {
	if !s.Config.Witness.Enabled {
		controller, err := s.open(ctx, at, logger)
		if err != nil {
			return nil, s.Config.Problem("postgres", configkey.InKeys(err.Error()))
		}
		return bootstrapController{controller, s.Config}, nil
	}
	settings := localnode.WitnessConfig(s.Config, at, logger)
	witness, err := pgctl.NewWitness(settings)
	if err != nil {
		return nil, s.Config.Problem("witness", configkey.InKeys(err.Error()))
	}
	return &witnessController{Witness: witness, cert: settings.ServerCert, key: settings.ServerKey}, nil
}

// witnessController adapts a witness to the agent's reloads.
type witnessController struct {
	*pgctl.Witness
	cert, key string      // the files that the witness was opened with
	moved     atomic.Bool // the configuration now names other files
}

// Reconfigure applies the replication password. The witness rereads its certificate for every
// connection, and has no use for PostgreSQL's other parameters or its access rules.
func (w *witnessController) Reconfigure(_ context.Context, s pgctl.Settings) error {
	if err := w.SetReplicationPassword(s.ReplicationPassword); err != nil {
		return err
	}
	cert, key := localnode.WitnessCertificate(s.Parameters)
	w.moved.Store(cert != w.cert || key != w.key)
	return nil
}

// Warnings reports a change of the configuration that the witness cannot apply while it runs.
func (w *witnessController) Warnings(context.Context) ([]pg.Warning, error) {
	if !w.moved.Load() {
		return nil, nil
	}
	return warn.Certificate.Each("the witness still uses its previous ssl_cert_file and ssl_key_file; restart pghad on this node"), nil
}
