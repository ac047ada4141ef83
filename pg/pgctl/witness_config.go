package pgctl

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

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

// These are the subdirectories of WitnessConfig.Dir. Each is a store; see package walstore.
const (
	witnessActive   = "active"
	witnessNew      = "new"      // an unfinished clone
	witnessPrevious = "previous" // retained by CloneBeside
	witnessRetained = "retained-"
)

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
		DataDir:             filepath.Join(w.Dir, witnessActive),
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
	if w.ServerCert != "" || w.ServerKey != "" || w.ClientCA != "" {
		_, err = w.loadTLS(nil)
	}
	return cfg, errors.Join(err, cfg.checkNames(), w.checkDir())
}

// checkDir keeps a witness out of a data directory, and rejects WAL that it cannot read.
func (w WitnessConfig) checkDir() error {
	entries, err := os.ReadDir(w.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return host.FileFault(w.Dir, err)
	}
	if _, err := datadir.Major(w.Dir); err == nil {
		return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: w.Dir, Err: errors.New("it is a PostgreSQL data directory"), Remedy: "give the witness its own directory"}
	}
	// These names are removed without asking, so they must belong to a witness.
	for _, entry := range entries {
		dir := filepath.Join(w.Dir, entry.Name())
		isReserved := slices.Contains([]string{witnessActive, witnessNew, witnessPrevious}, entry.Name())
		if isReserved && !walstore.IsStore(dir) {
			return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: dir, Err: errors.New("it has files that a witness did not write"), Remedy: "give the witness its own directory"}
		}
	}
	_, err = walstore.ReadState(filepath.Join(w.Dir, witnessActive))
	if errors.Is(err, pg.ErrUnsupported) || errors.Is(err, pg.ErrPermission) {
		return err
	}
	return nil
}

// loadTLS reads the certificate files. Like PostgreSQL, the witness names the CAs that it trusts in
// the handshake, which shows an operator that it has loaded a new one. witness.certify checks the
// client's certificate.
func (w WitnessConfig) loadTLS(*tls.ClientHelloInfo) (*tls.Config, error) {
	certificate, err := tls.LoadX509KeyPair(w.ServerCert, w.ServerKey)
	if err != nil {
		return nil, fmt.Errorf("could not load the server certificate of the witness: %w", err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12}
	if roots, err := os.ReadFile(cmp.Or(w.ClientCA, w.SSLRootCert)); err == nil {
		config.ClientAuth = tls.RequestClientCert
		config.ClientCAs = x509.NewCertPool()
		config.ClientCAs.AppendCertsFromPEM(roots)
	}
	return config, nil
}

// serverTLS returns nil if the witness has no certificate.
func (w WitnessConfig) serverTLS() *tls.Config {
	if w.ServerCert == "" {
		return nil
	}
	return &tls.Config{GetConfigForClient: w.loadTLS, MinVersion: tls.VersionTLS12}
}

// CheckWitness validates the configuration and the directory as NewWitness does, but makes no
// changes. Unless up is zero, it also tests the replication connection to that server.
func CheckWitness(ctx context.Context, config WitnessConfig, up pg.Upstream) error {
	cfg, err := config.complete()
	if err != nil || up.IsZero() {
		return err
	}
	p := newWitnessPeers(cfg)
	defer p.remote.Close()
	p.credentials.passwords.wanted = cfg.ReplicationPassword
	p.credentials.passwords.used = cfg.ReplicationPassword
	return p.tryRoles(ctx, up, false)
}
