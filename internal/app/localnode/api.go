package localnode

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
)

// passwordOverlap is how long the previous API password remains in use after a change, so that the
// operator can update the other nodes.
const passwordOverlap = 10 * time.Minute

// OpenAPI loads the credentials and binds the listen address, so that errors are detected
// before anything is changed. The host argument is PostgreSQL's advertised host. Errors are of type
// *config.Error.
//
// If the api section is not configured and the host is a loopback address, the API listens on a
// free port, which the other nodes learn from the store. For any other host the API stays disabled
// and the result is nil, because without authentication anyone could keep this node from voting.
func OpenAPI(ctx context.Context, cfg *config.Config, host string, logger *slog.Logger) (*api.Service, error) {
	if cfg.API.IsZero() && !IsLoopback(ctx, host) {
		return nil, nil //nolint:nilnil // the API is disabled
	}
	listen, advertise := APIAddresses(cfg, host)
	// The credentials are checked first, so that their errors are not attributed to api.listen.
	credentials, err := OpenCredentials(cfg, advertise, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	credentials.Close()
	service, err := api.Open(ctx, api.Config{
		Listen:      listen,
		Advertise:   advertise,
		Credentials: CredentialsConfig(cfg, HostOf(advertise), logger),
		MaxWatchers: maxWatchers(),
		Timing:      cfg.Timing.HA(),
		Logger:      logger,
	})
	if err != nil {
		return nil, listenProblem(cfg, listen, err)
	}
	return service, nil
}

// APIAddresses returns the addresses of the API that [OpenAPI] opens.
func APIAddresses(cfg *config.Config, host string) (listen, advertise string) {
	if cfg.API.IsZero() {
		free := net.JoinHostPort(host, "0")
		return free, free
	}
	return cfg.API.Addresses(host)
}

// maxWatchers returns the number of watching clients that the API accepts. They may use at most
// half of the process's file descriptors, so that the node can always reach the store and
// PostgreSQL.
func maxWatchers() int {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return api.DefaultMaxWatchers
	}
	return int(min(files.Cur/2, api.DefaultMaxWatchers))
}

// listenProblem converts a listen error to a *config.Error for api.listen.
func listenProblem(cfg *config.Config, listen string, err error) error {
	const key = "api.listen"
	switch {
	case errors.Is(err, api.ErrUnprotected):
		return cfg.Problem(key, config.OpenAPISentence(listen))
	case errors.Is(err, unix.EADDRINUSE):
		return cfg.Problem(key, listen+" is already in use; stop the program that uses it, or choose another port")
	case errors.Is(err, unix.EADDRNOTAVAIL):
		return NetworkPending(cfg.Problem(key, listen+" is not an address of this host; use a local address"))
	}
	return cfg.Problem(key, fmt.Sprintf("%v; use an address of this host and a free port", err))
}

// HostOf returns the host of a validated host:port address.
func HostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

// OpenClient returns a REST API client with the credentials that the nodes use among themselves.
// The caller must close it.
func OpenClient(cfg *config.Config) (*api.Client, error) {
	credentials, err := api.OpenCredentials(CredentialsConfig(cfg, "", slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, CredentialsProblem(cfg, err)
	}
	return api.NewClient(api.ClientConfig{Credentials: credentials, Timeout: cfg.Timing.Request}), nil
}

// OwnNode returns the name and API address of the local node, based on its configuration.
func OwnNode(ctx context.Context, cfg *config.Config) (ha.Peer, error) {
	at, err := AddressOf(ctx, cfg)
	if err != nil {
		return ha.Peer{}, err
	}
	_, advertise := cfg.API.Addresses(at.Host)
	return ha.Peer{Name: cfg.Node, APIURL: api.URL(advertise, cfg.API.TLS.CertFile != "")}, nil
}

// OpenCredentials loads the credentials of the API that is advertised at the given address.
func OpenCredentials(cfg *config.Config, advertise string, logger *slog.Logger) (*api.Credentials, error) {
	opened, err := api.OpenCredentials(CredentialsConfig(cfg, HostOf(advertise), logger))
	if err != nil {
		return nil, CredentialsProblem(cfg, err)
	}
	return opened, nil
}

// CredentialsConfig returns the credentials that this node's API presents to other nodes and
// requires from its clients.
func CredentialsConfig(cfg *config.Config, host string, logger *slog.Logger) api.CredentialsConfig {
	a := cfg.API
	credentials := api.CredentialsConfig{
		CertFile:                  a.TLS.CertFile,
		KeyFile:                   a.TLS.KeyFile,
		CAFile:                    a.TLS.CAFile,
		RequireClientCertificates: a.TLS.ClientCertificates,
		Username:                  a.Username,
		PasswordFile:              a.PasswordFile,
		Overlap:                   passwordOverlap,
		TrustedNetwork:            cfg.TrustedNetwork,
		OpenState:                 !a.ProtectState,
		Host:                      host,
		Allow:                     a.Allowed(),
		AllowChanges:              a.AllowedChanges(),
		Logger:                    logger,
	}
	if slices.ContainsFunc(CertificatesIn(a.TLS.CertFile), certs.FromInit) {
		credentials.Revoked = (&certs.RevocationCache{StateDir: cfg.Postgres.StateDir}).Revokes
	}
	if a.PasswordFile == "" {
		credentials.Password = a.Password.Reveal()
	}
	return credentials
}

// CredentialsProblem converts a credentials error to a *config.Error that names the configuration
// key.
func CredentialsProblem(cfg *config.Config, err error) error {
	if file, ok := errors.AsType[*api.FileError](err); ok {
		key, advice := credentialKey(file.Field)
		return cfg.Problem(key, file.Err.Error()+"; "+advice)
	}
	return cfg.Problem("api", err.Error())
}

// credentialKey returns the configuration key for a file field of api.CredentialsConfig, and a hint
// for the operator.
func credentialKey(field string) (key, advice string) {
	const pair = "cert_file and key_file must contain a PEM certificate and its key, and be readable by the user that runs pghad"
	switch field {
	case "CertFile":
		return "api.tls.cert_file", pair
	case "KeyFile":
		return "api.tls.key_file", pair
	case "CAFile":
		return "api.tls.ca_file", "specify a readable file of PEM certificates"
	}
	return "api.password_file", "specify a readable file"
}
