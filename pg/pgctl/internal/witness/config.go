package witness

import (
	"cmp"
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

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// Config configures a witness. Fields without a comment are documented in pgctl.WitnessConfig. Their
// defaults must have been applied.
type Config struct {
	Dir        string
	StateDir   string
	MaxWALSize uint64

	ListenHost            string
	Port                  int
	ServerCert, ServerKey string
	ClientCA              string
	StreamTimeout         time.Duration

	// Peers specifies the roles, the owner of the files, and the connections to other servers.
	Peers peer.Config

	Clock  clock.Clock
	Logger *slog.Logger
}

// These are the subdirectories of Config.Dir. Each is a store; see package walstore.
const (
	activeStore    = "active"
	newStore       = "new"      // an unfinished clone
	previousStore  = "previous" // retained by CloneBeside
	retainedPrefix = "retained-"
)

// ActiveDir returns the store that a witness in dir uses.
func ActiveDir(dir string) string { return filepath.Join(dir, activeStore) }

// Check returns an error if the certificate or the directory is unusable.
func (c Config) Check() error {
	var tlsErr error
	if c.ServerCert != "" || c.ServerKey != "" || c.ClientCA != "" {
		_, tlsErr = c.loadTLS(nil)
	}
	return errors.Join(tlsErr, c.checkDir())
}

// checkDir keeps a witness out of a data directory, and rejects WAL that it cannot read.
func (c Config) checkDir() error {
	entries, err := os.ReadDir(c.Dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return host.FileFault(c.Dir, err)
	}
	if _, err := datadir.Major(c.Dir); err == nil {
		return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: c.Dir, Err: errors.New("it is a PostgreSQL data directory"), Remedy: "give the witness its own directory"}
	}
	// These names are removed without asking, so they must belong to a witness.
	for _, entry := range entries {
		dir := filepath.Join(c.Dir, entry.Name())
		isReserved := slices.Contains([]string{activeStore, newStore, previousStore}, entry.Name())
		if isReserved && !walstore.IsStore(dir) {
			return &pg.FaultError{Kind: pg.ErrNotEmpty, Path: dir, Err: errors.New("it has files that a witness did not write"), Remedy: "give the witness its own directory"}
		}
	}
	_, err = walstore.ReadState(ActiveDir(c.Dir))
	if errors.Is(err, pg.ErrUnsupported) || errors.Is(err, pg.ErrPermission) {
		return err
	}
	return nil
}

// loadTLS reads the certificate files. Like PostgreSQL, the witness names the CAs that it trusts in
// the handshake, which shows an operator that it has loaded a new one. Witness.certify checks the
// client's certificate.
func (c Config) loadTLS(*tls.ClientHelloInfo) (*tls.Config, error) {
	certificate, err := tls.LoadX509KeyPair(c.ServerCert, c.ServerKey)
	if err != nil {
		return nil, fmt.Errorf("could not load the server certificate of the witness: %w", err)
	}
	config := &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS12}
	if roots, err := os.ReadFile(cmp.Or(c.ClientCA, c.Peers.TLS.RootCert)); err == nil {
		config.ClientAuth = tls.RequestClientCert
		config.ClientCAs = x509.NewCertPool()
		config.ClientCAs.AppendCertsFromPEM(roots)
	}
	return config, nil
}

// serverTLS returns nil if the witness has no certificate.
func (c Config) serverTLS() *tls.Config {
	if c.ServerCert == "" {
		return nil
	}
	return &tls.Config{GetConfigForClient: c.loadTLS, MinVersion: tls.VersionTLS12}
}

// certify implements walserver.Server.Certify.
func (w *Witness) certify(user string, chain []*x509.Certificate) (suffices bool, _ error) {
	if w.cfg.ClientCA == "" {
		return false, nil
	}
	if len(chain) == 0 {
		return false, errors.New("the client sent none")
	}
	roots, err := os.ReadFile(w.cfg.ClientCA)
	if err != nil {
		return false, err
	}
	options := x509.VerifyOptions{
		Roots:         x509.NewCertPool(),
		Intermediates: x509.NewCertPool(),
		KeyUsages:     []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	options.Roots.AppendCertsFromPEM(roots)
	for _, cert := range chain[1:] {
		options.Intermediates.AddCert(cert)
	}
	if _, err := chain[0].Verify(options); err != nil || w.cfg.Peers.WitnessUser == "" {
		return false, err
	}
	// Both names can read all WAL on a database server too. A witness without the replication
	// password could not check it.
	name := chain[0].Subject.CommonName
	isWitness := name == w.cfg.Peers.WitnessUser && user == name
	if isWitness {
		return true, nil
	}
	return name == certs.ServerName && w.peers.Passwords.Configured() == "", nil
}
