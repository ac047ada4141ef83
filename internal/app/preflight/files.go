package preflight

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/statedir"
)

// These checks concern files that a start opens by itself, and that a running node no longer needs.

// checkOtherDirs verifies that the directories that a start would create are writable if they
// exist.
func checkOtherDirs(cfg *config.Config) error {
	type place struct{ key, dir string }
	var places []place
	if !cfg.Witness.Enabled {
		places = append(places, place{"postgres.socket_dir", cfg.Postgres.SocketDir})
	}
	if cfg.DCS.Type == config.StoreEmbedded {
		const key = "dcs.embedded.data_dir"
		dir := cfg.DCS.Embedded.DataDir
		places = append(places, place{key, dir}, place{key, filepath.Join(dir, "member")})
	}
	for _, p := range places {
		err := unix.Access(p.dir, unix.W_OK|unix.X_OK)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return cfg.Problem(p.key, fmt.Sprintf("directory %s is not writable (%v); make it writable by the user that runs pghad", p.dir, err))
		}
	}
	return nil
}

// checkSavedState verifies that the node's state can be loaded, if it has any.
func checkSavedState(cfg *config.Config) error {
	const key = "postgres.state_dir"
	if !statedir.HasState(cfg) {
		return nil
	}
	disk, err := ha.FileDisk(cfg.Postgres.StateDir)
	if err != nil {
		return cfg.Problem(key, err.Error())
	}
	if _, err := disk.Load(); err != nil {
		return cfg.Problem(key, err.Error())
	}
	return nil
}

// executable verifies that the file from which the agent was started can be run again.
func (in *inspection) executable(context.Context) ([]config.Problem, error) {
	if in.occasion != forHealth { // A command may have been started from another file.
		return nil, nil
	}
	path, err := os.Executable()
	if err != nil {
		return nil, nil //nolint:nilerr // without /proc, nothing is known
	}
	if err := unix.Access(path, unix.X_OK); err != nil {
		return nil, fmt.Errorf("could not access the executable %s: %w; install it again", path, err)
	}
	return nil, nil
}

// checkReplicationKeys verifies the files with which the node logs in to other servers. A primary
// does not use them until it has become a replica.
func checkReplicationKeys(cfg *config.Config) error {
	r := cfg.Postgres.Replication
	if r.SSLCert == "" {
		return nil
	}
	if len(localnode.CertificatesIn(r.SSLRootCert)) == 0 {
		return cfg.Problem("postgres.replication.sslrootcert", "could not read a certificate from "+r.SSLRootCert+"; specify a readable file of PEM certificates")
	}
	const key = "postgres.replication.sslkey"
	if _, err := tls.LoadX509KeyPair(r.SSLCert, r.SSLKey); err != nil {
		return cfg.Problem(key, fmt.Sprintf("%v; sslcert and sslkey must contain a PEM certificate and its key, and be readable by the user that runs pghad", err))
	}
	if !cfg.Witness.Enabled && isTooOpenForLibpq(r.SSLKey) {
		return cfg.Problem(key, "PostgreSQL refuses "+r.SSLKey+", because other users have access to it; change its mode to 0600, or to 0640 if root owns it")
	}
	return nil
}

// isTooOpenForLibpq applies libpq's rule for the mode of a private key.
func isTooOpenForLibpq(path string) bool {
	info, err := os.Stat(path)
	if err != nil {
		return false // The caller has just read the file.
	}
	forbidden := fs.FileMode(0o077)
	if owner, known := info.Sys().(*syscall.Stat_t); known && owner.Uid == 0 {
		forbidden = 0o037
	}
	return info.Mode()&forbidden != 0
}
