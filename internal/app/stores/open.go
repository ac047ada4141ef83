// Package stores opens the store that a configuration describes, for the agent and the commands.
package stores

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync/atomic"

	zkclient "github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
)

// runsOnNodes reports whether etcd is the embedded one. A node without a member reaches it with
// dcs.type etcd, and trusts the cluster's own CA for it.
func runsOnNodes(cfg *config.Config) bool {
	return cfg.DCS.Type == config.StoreEmbedded || cfg.DCS.TLS.CAFile != "" && cfg.DCS.TLS.CAFile == cfg.API.TLS.CAFile
}

// Open creates a client for the configured store. It does not connect, so an unreachable store
// is detected only by the first request. Errors are of type *config.Error. The caller must close
// the store.
func Open(ctx context.Context, cfg *config.Config, logger *slog.Logger) (dcs.Store, error) {
	credentials, err := credentialsOf(cfg)
	if err != nil {
		return nil, err
	}
	var store dcs.Store
	switch cfg.DCS.Type {
	case config.StoreZooKeeper:
		store, err = openZooKeeper(ctx, cfg, credentials, logger)
	case config.StoreKubernetes, config.StoreConsul, config.StoreS3, config.StoreDynamoDB:
		store, err = openObject(ctx, cfg, credentials)
	default:
		endpoints := EtcdEndpoints(cfg)
		store, err = etcd.Open(ctx, etcd.Config{
			Endpoints:       endpoints,
			PreferFirst:     slices.Contains(endpoints, cfg.DCS.Embedded.Listen) || runsOnNodes(cfg) && cfg.Zone != "",
			NoProxy:         runsOnNodes(cfg),
			TLS:             credentials.tls,
			CurrentRoots:    credentials.roots,
			Username:        cfg.DCS.Username,
			Password:        cfg.DCS.Password.Reveal(),
			CurrentPassword: credentials.password,
			Logger:          logger,
		})
	}
	if err != nil {
		return nil, cfg.Problem("dcs", strings.TrimSuffix(err.Error(), ": "+dcs.ErrInvalid.Error()))
	}
	return store, nil
}

// EtcdEndpoints returns the current endpoints of etcd, starting with the node's own member.
func EtcdEndpoints(cfg *config.Config) []string {
	endpoints := slices.Clone(embedded.Current(cfg).DCS.Endpoints)
	if local := slices.Index(endpoints, cfg.DCS.Embedded.Listen); local > 0 {
		endpoints[0], endpoints[local] = endpoints[local], endpoints[0]
	}
	return endpoints
}

func openZooKeeper(ctx context.Context, cfg *config.Config, credentials storeCredentials, logger *slog.Logger) (dcs.Store, error) {
	var acl []zkclient.ACL // nil selects the default of package zk
	for _, text := range cfg.DCS.ACL {
		entry, err := config.ParseACL(text)
		if err != nil {
			return nil, fmt.Errorf("acl %w", err) // already validated
		}
		acl = append(acl, zkclient.ACL{Scheme: entry.Scheme, ID: entry.ID, Perms: permissions(entry.Permissions)})
	}
	return zk.Open(ctx, zk.Config{
		Servers:         cfg.DCS.Addresses(),
		Chroot:          cfg.DCS.Chroot,
		TLS:             credentials.tls,
		CurrentRoots:    credentials.roots,
		Username:        cfg.DCS.Username,
		Password:        cfg.DCS.Password.Reveal(),
		CurrentPassword: credentials.password,
		ACL:             acl,
		Logger:          logger,
	})
}

// permissions converts letters from "cdrwa" to ZooKeeper's permission bits.
func permissions(letters string) int32 {
	bits := map[rune]int32{
		'r': zkclient.PermRead,
		'w': zkclient.PermWrite,
		'c': zkclient.PermCreate,
		'd': zkclient.PermDelete,
		'a': zkclient.PermAdmin,
	}
	var all int32
	for _, letter := range letters {
		all |= bits[letter]
	}
	return all
}

// storeCredentials holds the credentials that this node presents to the store and the CAs that it
// trusts. Files are read on demand, so that they can be rotated while the node runs.
type storeCredentials struct {
	tls      *tls.Config
	roots    func() (*x509.CertPool, error) // nil selects the system's CAs
	password func() (string, error)         // nil if the password is not read from a file
}

func credentialsOf(cfg *config.Config) (credentials storeCredentials, err error) {
	if credentials.tls, err = tlsConfig(cfg); err != nil {
		return credentials, err
	}
	if path := cfg.DCS.TLS.CAFile; path != "" {
		credentials.roots = (&caFile{path: path}).read
		if _, err := credentials.roots(); err != nil {
			return credentials, cfg.Problem("dcs.tls.ca_file", err.Error())
		}
	}
	if path := cfg.DCS.PasswordFile; path != "" && (cfg.DCS.Username != "" || cfg.DCS.Type == config.StoreConsul) {
		credentials.password = func() (string, error) {
			secret, err := config.ReadSecretFile(path)
			return secret.Reveal(), err
		}
	}
	return credentials, nil
}

// tlsConfig returns nil if dcs.tls is not set. The etcd client then verifies https endpoints
// against the system's CAs, and the ZooKeeper client does not use TLS. Configured CAs are supplied
// separately, in storeCredentials.roots.
func tlsConfig(cfg *config.Config) (*tls.Config, error) {
	files := cfg.DCS.TLS
	if files.IsZero() {
		return nil, nil //nolint:nilnil // nil is a valid configuration
	}
	security := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: files.ServerName}
	if files.CertFile != "" {
		pair := &certificate{files: files}
		switch _, err := pair.read(nil); {
		case errors.Is(err, fs.ErrPermission):
			return nil, cfg.Problem("dcs.tls.cert_file", fmt.Sprintf("%v; run this command as root or as the user that runs the agent, who must be able to read the file", err))
		case err != nil:
			return nil, cfg.Problem("dcs.tls.cert_file", fmt.Sprintf("%v; cert_file and key_file must contain a PEM certificate and its key", err))
		}
		security.GetClientCertificate = pair.read
	}
	return security, nil
}

// caFile is a CA bundle that is read again for each connection.
type caFile struct {
	path string
	last atomic.Pointer[x509.CertPool] // the last pool that loaded successfully
}

// read loads the file. It falls back to the last valid pool, because the file can be briefly
// unusable while it is being replaced.
func (a *caFile) read() (*x509.CertPool, error) {
	data, err := os.ReadFile(a.path)
	pool := x509.NewCertPool()
	switch {
	case err != nil:
		err = fmt.Errorf("%w; specify a readable file", err)
	case !pool.AppendCertsFromPEM(data):
		err = fmt.Errorf("%s contains no PEM certificate; specify a file of CA certificates", a.path)
	default:
		a.last.Store(pool)
	}
	if last := a.last.Load(); last != nil {
		return last, nil
	}
	return nil, err
}

// certificate is a client certificate that is read again for each connection, so that it can be
// rotated while the node runs.
type certificate struct {
	files config.TLS
	last  atomic.Pointer[tls.Certificate] // the last pair that loaded successfully
}

// read loads the certificate and key. It falls back to the last valid pair, because the two files
// can briefly mismatch while they are being replaced.
func (c *certificate) read(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	pair, err := tls.LoadX509KeyPair(c.files.CertFile, c.files.KeyFile)
	if err == nil {
		c.last.Store(&pair)
	}
	if last := c.last.Load(); last != nil {
		return last, nil
	}
	return nil, err
}
