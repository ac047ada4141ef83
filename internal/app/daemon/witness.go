package daemon

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// nodeController controls the node's server. It is a bootstrapController on a database server, and
// a witnessController on a witness.
type nodeController interface {
	ha.PostgresController
	Reconfigure(ctx context.Context, s pgctl.Settings) error
	CodedWarnings(ctx context.Context) ([]pg.Warning, error)
	Close() error
}

// openController creates the controller for the kind of node that the configuration describes.
func (s *startConfig) openController(ctx context.Context, at address, logger *slog.Logger) (nodeController, error) {
	if !s.config.Witness.Enabled {
		controller, err := s.open(ctx, at, logger)
		if err != nil {
			return nil, s.config.Problem("postgres", config.InKeys(err.Error()))
		}
		return bootstrapController{controller, s.config}, nil
	}
	settings := witnessConfig(s.config, at, logger)
	witness, err := pgctl.NewWitness(settings)
	if err != nil {
		return nil, s.config.Problem("witness", config.InKeys(err.Error()))
	}
	return &witnessController{Witness: witness, cert: settings.ServerCert, key: settings.ServerKey}, nil
}

// witnessConfig returns the configuration of a witness's controller.
func witnessConfig(cfg *config.Config, at address, logger *slog.Logger) pgctl.WitnessConfig {
	server := controllerConfig(cfg, at, "", logger)
	cert, key := witnessCertificate(server.Parameters)
	clientCA, witness := "", ""
	if server.RequireSSL && server.SSLCert != "" && cert != "" { // as on a database server
		clientCA = server.SSLRootCert
		witness = server.WitnessUser
		if own := server.Parameters["ssl_ca_file"]; len(certificatesIn(own)) > 0 { // It may exist only on the servers.
			clientCA = own
		}
	}
	return pgctl.WitnessConfig{
		ClientCA:            clientCA,
		WitnessUser:         witness,
		Dir:                 journal.WitnessDir(cfg),
		StateDir:            server.StateDir,
		ListenHost:          server.ListenHost,
		Port:                server.Port,
		User:                server.User,
		Database:            server.Database,
		ReplicationUser:     server.ReplicationUser,
		ReplicationPassword: server.ReplicationPassword,
		SSLMode:             server.SSLMode,
		SSLRootCert:         server.SSLRootCert,
		SSLCert:             server.SSLCert,
		SSLKey:              server.SSLKey,
		ServerCert:          cert,
		ServerKey:           key,
		MaxWALSize:          maxWitnessWAL(cfg),
		StreamTimeout:       server.StreamTimeout,
		Logger:              logger,
	}
}

func maxWitnessWAL(cfg *config.Config) uint64 {
	return uint64(cfg.Witness.MaxWALSize) //nolint:gosec // validated not to be negative
}

// witnessCertificate returns the files with which a witness identifies itself to the other nodes.
// They are the ones that PostgreSQL would use with the same parameters.
func witnessCertificate(parameters map[string]string) (cert, key string) {
	for name, value := range parameters {
		switch strings.ToLower(name) {
		case "ssl_cert_file":
			cert = value
		case "ssl_key_file":
			key = value
		}
	}
	return cert, key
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
	cert, key := witnessCertificate(s.Parameters)
	w.moved.Store(cert != w.cert || key != w.key)
	return nil
}

// CodedWarnings reports a change of the configuration that the witness cannot apply while it runs.
func (w *witnessController) CodedWarnings(context.Context) ([]pg.Warning, error) {
	if !w.moved.Load() {
		return nil, nil
	}
	return warn.Certificate.Each("the witness still uses its previous ssl_cert_file and ssl_key_file; restart pghad on this node"), nil
}
