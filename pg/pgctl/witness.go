package pgctl

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/witness"
)

// Witness is the controller of a node that stores only WAL; see pg.FeatureWitness for its contract.
// It receives and serves WAL in this process, needs no PostgreSQL binaries, and works with every major
// version. Unlike a PostgreSQL server, it stops when it is closed.
//
// A Witness is safe for concurrent use.
type Witness struct {
	pg.Controller

	witness       *witness.Witness
	checkPassword func(string) error
}

// WitnessConfig configures a [Witness]. Dir, StateDir and ReplicationPassword are required. Fields
// without a comment have the same meaning and default as in [Config].
type WitnessConfig struct {
	// Dir holds all of the WAL. If it is renamed or deleted while no Witness is open, the witness
	// starts again without data.
	Dir      string
	StateDir string
	// MaxWALSize limits the size of the WAL in bytes, but to no fewer than four segments. With or
	// without a limit, the witness leaves a tenth of the file system free, up to 1 GB.
	MaxWALSize uint64

	// ListenHost and Port are the address at which standbys can fetch WAL from the witness.
	ListenHost string
	Port       int
	// ServerCert and ServerKey are the files of the certificate for that address. If they are set,
	// standbys must use TLS. The files are read again for every connection.
	ServerCert, ServerKey string
	// ClientCA, if set, is a file with CAs. Standbys must present a certificate from one of them.
	ClientCA string
	// WitnessUser is as in [Config], and requires ClientCA. If it is the common name in SSLCert, the
	// witness logs in as that role and needs no ReplicationPassword. Without that password, it admits
	// the standbys whose certificates have the common name postgres.
	WitnessUser string

	User                         string // the owner of the files
	Database                     string
	ReplicationUser              string
	ReplicationPassword          string
	SSLMode                      string
	SSLRootCert, SSLCert, SSLKey string
	StreamTimeout                time.Duration

	Clock  clock.Clock
	Logger *slog.Logger
}

// complete validates the configuration and returns the settings that a witness shares with a
// server.
func (w WitnessConfig) complete() (cfg Config, err error) {
	if !filepath.IsAbs(w.Dir) || !filepath.IsAbs(w.StateDir) {
		return cfg, fmt.Errorf("invalid Dir %q or Config.StateDir %q: both must be absolute paths", w.Dir, w.StateDir)
	}
	if host.Within(w.StateDir, w.Dir) {
		return cfg, fmt.Errorf("Config.StateDir %s must be outside Dir %s", w.StateDir, w.Dir)
	}
	if w.Port < 0 || w.Port > 65535 {
		return cfg, fmt.Errorf("invalid TCP port %d: must be between 1 and 65535", w.Port)
	}
	cfg = Config{
		DataDir:             witness.ActiveDir(w.Dir),
		StateDir:            filepath.Clean(w.StateDir),
		ListenHost:          w.ListenHost,
		Port:                w.Port,
		Database:            w.Database,
		ReplicationUser:     w.ReplicationUser,
		ReplicationPassword: w.ReplicationPassword,
		SSLMode:             w.SSLMode,
		SSLRootCert:         w.SSLRootCert,
		SSLCert:             w.SSLCert,
		SSLKey:              w.SSLKey,
		StreamTimeout:       w.StreamTimeout,
		Clock:               w.Clock,
		Logger:              w.Logger,
		WitnessUser:         w.WitnessUser,
		RequireSSL:          w.ClientCA != "",
	}
	cfg.defaults()
	cfg.Superuser = "" // a witness uses none
	if cfg.account, err = host.LookupUser(w.User); err != nil {
		return cfg, err
	}
	return cfg, errors.Join(cfg.checkNames(), w.internal(cfg).Check())
}

// internal returns the configuration of the implementation, given the result of complete.
func (w WitnessConfig) internal(cfg Config) witness.Config {
	peers := cfg.peers()
	peers.WitnessUser = w.WitnessUser
	peers.PhysicalOnly = true // SQL would give a witness access to tables and to the server's files.
	return witness.Config{
		Dir:           w.Dir,
		StateDir:      cfg.StateDir,
		MaxWALSize:    w.MaxWALSize,
		ListenHost:    cfg.ListenHost,
		Port:          cfg.Port,
		ServerCert:    w.ServerCert,
		ServerKey:     w.ServerKey,
		ClientCA:      w.ClientCA,
		StreamTimeout: cfg.StreamTimeout,
		Peers:         peers,
		Clock:         cfg.Clock,
		Logger:        cfg.Logger,
	}
}

// NewWitness validates the configuration and returns a stopped witness. It creates Dir and
// StateDir.
func NewWitness(config WitnessConfig) (*Witness, error) {
	cfg, err := config.complete()
	if err != nil {
		return nil, err
	}
	stateDirErr := cfg.account.MakeDir(cfg.StateDir, 0o700)
	walDirErr := cfg.account.MakeDir(config.Dir, 0o700)
	if err := errors.Join(stateDirErr, walDirErr); err != nil {
		return nil, err
	}
	lock, err := cfg.lockState()
	if err != nil {
		return nil, fmt.Errorf("state directory %s: %w", cfg.StateDir, err)
	}
	w := witness.New(config.internal(cfg), lock)
	if err := w.SetPassword(cfg.ReplicationPassword); err != nil {
		return nil, errors.Join(err, w.Close())
	}
	return &Witness{Controller: w, witness: w, checkPassword: cfg.checkReplicationPassword}, nil
}

// Close stops the witness and releases its resources.
func (w *Witness) Close() error { return w.witness.Close() }

// SetReplicationPassword changes the password of the replication role. The previous password
// remains valid until another server has accepted the new one.
func (w *Witness) SetReplicationPassword(password string) error {
	if err := w.checkPassword(password); err != nil {
		return err
	}
	return w.witness.SetPassword(password)
}

// SetMaxWALSize changes WitnessConfig.MaxWALSize.
func (w *Witness) SetMaxWALSize(size uint64) { w.witness.SetMaxWALSize(size) }

// CheckWitness validates the configuration and the directory as NewWitness does, but makes no
// changes. Unless up is zero, it also tests the replication connection to that server.
func CheckWitness(ctx context.Context, config WitnessConfig, up pg.Upstream) error {
	cfg, err := config.complete()
	if err != nil || up.IsZero() {
		return err
	}
	peers := peer.New(config.internal(cfg).Peers)
	defer peers.Close()
	peers.Passwords.SetForCheck(cfg.ReplicationPassword)
	return peers.TryRoles(ctx, up, false)
}
