package api

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/exposure"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	defaultReloadInterval = 5 * time.Second
	expiryWarning         = 7 * 24 * time.Hour // how long before a certificate expires to warn
)

// CredentialsConfig configures how a node authenticates itself to others and what it requires from
// them. The zero value disables both, which is allowed only if no other host can reach the Server.
type CredentialsConfig struct {
	// CertFile and KeyFile contain this node's certificate, followed by any intermediate
	// certificates, and its private key, in PEM format. They enable TLS: the Server serves HTTPS,
	// and the Client never uses plain HTTP.
	CertFile string
	KeyFile  string
	// CAFile contains the CA certificates, in PEM format, that verify other nodes and clients. By
	// default, servers are verified against the system's CAs.
	CAFile string
	// RequireClientCertificates accepts only clients with a certificate signed by a CA in CAFile.
	RequireClientCertificates bool
	// Revoked, if not nil, reports whether a client certificate is revoked. The Server then asks all
	// clients for a certificate, and denies those with a revoked one even if they have the password. It
	// is called concurrently, for every request that needs credentials.
	Revoked func(*x509.Certificate) bool

	// Username enables HTTP basic authentication. The Client sends it with the password, and the
	// Handler requires both.
	Username string
	// Password is a fixed password. Alternatively, PasswordFile names a file whose only line is the
	// password.
	Password     string
	PasswordFile string
	// Overlap is the grace period after a password change. During it, the previous password is
	// still accepted, and the Client tries it first. This lets nodes change their password one at a
	// time. The default is no overlap.
	Overlap time.Duration

	// Allow lists the client addresses that may send requests, in addition to any other
	// requirement. If it is empty, all addresses are allowed. It does not replace a certificate or
	// a password, because source addresses are only as trustworthy as the network.
	Allow []netip.Prefix
	// AllowChanges is like Allow, but applies only to requests that change something, other than
	// heartbeats. The hosts of the nodes that HandlerConfig.Cluster reports are always allowed.
	AllowChanges []netip.Prefix

	// TrustedNetwork lets clients on other hosts change postgres.hba and postgres.parameters without
	// TLS. By default a Handler refuses that, because anyone on the network can read the password.
	TrustedNetwork bool

	// OpenState lets a Handler serve GET /patroni, /cluster, /history, /failsafe and /metrics
	// without a password, as Patroni does. /cluster then omits the nodes' messages. Client
	// certificates are still required if configured.
	OpenState bool

	// Host is the name or address that other nodes use to reach this node. It may be empty. If it
	// is set, a warning is logged when the certificate is not valid for it. To prevent DNS
	// rebinding, a Handler without authentication refuses browser requests for any host other than
	// Host, localhost or an IP address.
	Host string
	// LookEvery is the interval at which the files are reloaded. The default is 5 seconds.
	LookEvery time.Duration

	Clock  clock.Clock  // nil means the system clock
	Logger *slog.Logger // nil disables logging
}

// Credentials holds a node's current certificate and password and its requirements for clients.
// Changes to the files take effect for all later connections and requests, without a restart. If
// the files are unusable, for example because a new certificate's key has not been written yet, the
// problem is logged, the previous credentials stay in use, and the files are read again later.
//
// A nil *Credentials provides and requires no authentication. All methods are safe for concurrent
// use.
type Credentials struct {
	clock   clock.Clock
	logger  *slog.Logger
	every   time.Duration
	current atomic.Pointer[credentialSet]

	refresh sync.Mutex // serializes reloads and guards fault
	fault   string     // the last warning that was logged

	stop    context.CancelFunc
	watcher sync.WaitGroup
}

// FileError reports an unusable file in a CredentialsConfig.
type FileError struct {
	Field string // CertFile, CAFile or PasswordFile
	Err   error  // includes the file name
}

// Error returns the field name and the error.
func (e *FileError) Error() string { return e.Field + ": " + e.Err.Error() }

// Unwrap returns the error without the field.
func (e *FileError) Unwrap() error { return e.Err }

// OpenCredentials loads the files and reloads them periodically until Close is called. An error
// names the invalid field; for an unusable file, it wraps a *FileError.
func OpenCredentials(cfg CredentialsConfig) (*Credentials, error) {
	if err := cfg.validate(); err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	if cfg.LookEvery <= 0 {
		cfg.LookEvery = defaultReloadInterval
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	c := &Credentials{clock: cfg.Clock, logger: cfg.Logger, every: cfg.LookEvery}
	m, err := c.read(cfg)
	if err != nil {
		return nil, fmt.Errorf("credentials: %w", err)
	}
	c.current.Store(m)
	c.warn(c.faultOf(m))
	ctx, cancel := context.WithCancel(context.Background())
	c.stop = cancel
	c.watcher.Go(func() { c.watch(ctx) })
	return c, nil
}

// validate checks that the fields are consistent with each other.
func (cfg CredentialsConfig) validate() error {
	secret := cfg.Password != "" || cfg.PasswordFile != ""
	switch {
	case (cfg.CertFile == "") != (cfg.KeyFile == ""):
		return errors.New("CertFile and KeyFile must be set together")
	case cfg.CAFile != "" && cfg.CertFile == "":
		return errors.New("CAFile requires CertFile")
	case cfg.RequireClientCertificates && cfg.CAFile == "":
		return errors.New("RequireClientCertificates requires CAFile to verify the certificates")
	case cfg.Password != "" && cfg.PasswordFile != "":
		return errors.New("only one of Password and PasswordFile may be set")
	case secret != (cfg.Username != ""):
		return errors.New("a password and Username must be set together")
	case strings.Contains(cfg.Username, ":"):
		return errors.New("invalid Username: HTTP basic authentication does not allow a colon")
	}
	return nil
}

// Close stops reloading the files. The credentials remain usable.
func (c *Credentials) Close() {
	if c != nil {
		c.stop()
		c.watcher.Wait()
	}
}

// Encrypted reports whether TLS is enabled.
func (c *Credentials) Encrypted() bool { return c != nil && c.current.Load().cfg.encrypted() }

// Protected reports whether clients must authenticate with a password or a certificate.
func (c *Credentials) Protected() bool {
	if c == nil {
		return false
	}
	cfg := c.current.Load().cfg
	return cfg.Username != "" || cfg.RequireClientCertificates
}

// stateIsOpen reports whether CredentialsConfig.OpenState is set.
func (c *Credentials) stateIsOpen() bool { return c != nil && c.current.Load().cfg.OpenState }

// mayChangeAccess reports whether a request has arrived in a way that keeps the password secret.
func (c *Credentials) mayChangeAccess(r *http.Request) bool {
	return r.TLS != nil || exposure.IsLocal(r.RemoteAddr) || c != nil && c.current.Load().cfg.TrustedNetwork
}

// isOwnHost reports whether host, with or without a port, is an IP address or a known name of this
// host.
func (c *Credentials) isOwnHost(host string) bool {
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if _, err := netip.ParseAddr(strings.Trim(host, "[]")); err == nil {
		return true
	}
	if host == "" || strings.EqualFold(host, "localhost") {
		return true
	}
	return c != nil && strings.EqualFold(host, c.current.Load().cfg.Host)
}

// ServerTLS returns the configuration for tls.NewListener, or nil if TLS is disabled. The
// configuration picks up changes to the files.
func (c *Credentials) ServerTLS() *tls.Config {
	if !c.Encrypted() {
		return nil
	}
	return &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return c.current.Load().server, nil
		},
	}
}

// clientTLS returns the TLS configuration for one connection to host.
func (c *Credentials) clientTLS(host string) *tls.Config {
	security := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: host, NextProtos: []string{"http/1.1"}}
	if c == nil {
		return security
	}
	m := c.current.Load()
	security.RootCAs = m.authorities
	security.Time = c.clock.Now
	if m.certificate != nil {
		// Send the certificate regardless of which CAs the server lists, so that the server reports
		// why it rejects the certificate.
		security.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return m.certificate, nil
		}
	}
	return security
}

// identities returns the user names and passwords to try, in order. It returns nil if no password
// is configured.
func (c *Credentials) identities() []*url.Userinfo {
	if c == nil {
		return nil
	}
	m := c.current.Load()
	if m.cfg.Username == "" {
		return nil
	}
	identities := []*url.Userinfo{url.UserPassword(m.cfg.Username, m.password)}
	if c.clock.Now().Before(m.until) {
		identities = slices.Insert(identities, 0, url.UserPassword(m.cfg.Username, m.former))
	}
	return identities
}

// version returns a pointer that changes whenever the credentials change.
func (c *Credentials) version() *credentialSet {
	if c == nil {
		return nil
	}
	return c.current.Load()
}

// denial is the reason why a request was denied.
type denial struct {
	status   int
	reason   string
	expected bool // not logged, because the client will retry with the new password
}

// admit returns the reason to deny a request, or nil if it is allowed. It verifies the client
// certificate again, because the CAs may have changed or the certificate may have expired since the
// connection was opened.
func (c *Credentials) admit(r *http.Request) *denial {
	if c == nil {
		return nil
	}
	if d := c.admitAddress(r); d != nil {
		return d
	}
	m := c.current.Load()
	hasCertificate := r.TLS != nil && len(r.TLS.PeerCertificates) > 0
	if hasCertificate && m.cfg.Revoked != nil && m.cfg.Revoked(r.TLS.PeerCertificates[0]) {
		return &denial{status: http.StatusForbidden, reason: certs.ErrRevoked.Error()}
	}
	if m.cfg.RequireClientCertificates {
		if !hasCertificate {
			return &denial{status: http.StatusForbidden, reason: "a client certificate is required"}
		}
		chain := r.TLS.PeerCertificates
		if err := verify(chain[0], chain[1:], m.authorities, c.clock.Now(), "", x509.ExtKeyUsageClientAuth); err != nil {
			return &denial{status: http.StatusForbidden, reason: "invalid client certificate: " + err.Error()}
		}
	}
	if m.cfg.Username != "" {
		user, password, given := r.BasicAuth()
		switch {
		case !given:
			return &denial{status: http.StatusUnauthorized, reason: "user name and password are required"}
		case !secureEqual(user, m.cfg.Username) || !m.accepts(password, c.clock.Now()): // do not reveal which one is wrong
			return &denial{http.StatusUnauthorized, "invalid user name or password", secureEqual(user, m.cfg.Username) && m.mayRetry(password, c.clock.Now())}
		}
	}
	return nil
}

// admitAddress checks only the client's address.
func (c *Credentials) admitAddress(r *http.Request) *denial {
	if c == nil || c.current.Load().cfg.allows(r.RemoteAddr) {
		return nil
	}
	return &denial{status: http.StatusForbidden, reason: "the client address is not in the allowlist"}
}

// allows reports whether the client address (host:port) is allowed.
func (cfg CredentialsConfig) allows(remote string) bool {
	if len(cfg.Allow) == 0 {
		return true
	}
	at, err := netip.ParseAddrPort(remote)
	if err != nil {
		return false
	}
	address := at.Addr().Unmap().WithZone("")
	return slices.ContainsFunc(cfg.Allow, func(network netip.Prefix) bool { return network.Contains(address) })
}

// secureEqual compares two strings in constant time, without revealing whether their lengths
// differ.
func secureEqual(a, b string) bool {
	x := sha256.Sum256([]byte(a))
	y := sha256.Sum256([]byte(b))
	return subtle.ConstantTimeCompare(x[:], y[:]) == 1
}

// verify verifies a certificate chain against the given roots.
func verify(leaf *x509.Certificate, between []*x509.Certificate, roots *x509.CertPool, now time.Time, host string, usage x509.ExtKeyUsage) error {
	options := x509.VerifyOptions{
		Roots: roots, Intermediates: x509.NewCertPool(), CurrentTime: now, DNSName: host, KeyUsages: []x509.ExtKeyUsage{usage},
	}
	for _, certificate := range between {
		options.Intermediates.AddCert(certificate)
	}
	_, err := leaf.Verify(options)
	return err
}

// watch reloads the files periodically.
func (c *Credentials) watch(ctx context.Context) {
	for timectx.Sleep(ctx, c.clock, c.every) == nil {
		_ = c.Refresh() // Refresh logs its errors
	}
}

// Refresh reloads the files immediately. If they are unusable, it returns an error and keeps the
// previous credentials. Calling it is optional.
func (c *Credentials) Refresh() error {
	if c == nil {
		return nil
	}
	c.refresh.Lock() // held while reading the files, so that callers wait for the result
	defer c.refresh.Unlock()
	before := c.current.Load()
	m, err := c.read(before.cfg)
	if err != nil {
		c.warn("could not reload, keeping the previous credentials: " + err.Error())
		return fmt.Errorf("credentials: %w", err)
	}
	m.inheritPassword(before, c.clock.Now())
	if !m.files.equal(before.files) {
		c.current.Store(m)
		c.logger.Info("reloaded changed API credentials")
	}
	c.warn(c.faultOf(c.current.Load()))
	return nil
}

// ErrEncryption is returned for an attempt to enable or disable TLS on credentials that are in use.
// Other nodes know this node by a URL that includes the scheme.
var ErrEncryption = errors.New("TLS cannot be enabled or disabled without a restart")

// Replace applies cfg to all later connections and requests. It does not change LookEvery, Clock or
// Logger. It returns the same errors as OpenCredentials, or ErrEncryption; after an error, the
// previous credentials stay in use.
func (c *Credentials) Replace(cfg CredentialsConfig) error {
	if err := cfg.validate(); err != nil {
		return fmt.Errorf("credentials: %w", err)
	}
	c.refresh.Lock()
	defer c.refresh.Unlock()
	if cfg.encrypted() != c.current.Load().cfg.encrypted() {
		return fmt.Errorf("credentials: %w", ErrEncryption)
	}
	m, err := c.read(cfg)
	if err != nil {
		return fmt.Errorf("credentials: %w", err)
	}
	m.inheritPassword(c.current.Load(), c.clock.Now())
	c.current.Store(m)
	c.logger.Info("replaced API credentials")
	c.warn(c.faultOf(m))
	return nil
}

func (cfg CredentialsConfig) encrypted() bool { return cfg.CertFile != "" }

// warn logs a problem unless it is the same as the previous one.
func (c *Credentials) warn(fault string) {
	if fault != "" && fault != c.fault {
		c.logger.Warn("problem with API credentials", "problem", fault)
	}
	c.fault = fault
}

// faultOf returns the reason why other nodes reject this node's certificate or soon will, or "" if
// there is none.
func (c *Credentials) faultOf(m *credentialSet) string {
	if m.certificate == nil {
		return ""
	}
	now := c.clock.Now()
	leaf := m.certificate.Leaf
	name := m.cfg.CertFile
	switch end := leaf.NotAfter.UTC().Format(time.RFC3339); {
	case now.After(leaf.NotAfter):
		return fmt.Sprintf("the certificate in %s expired at %s; replace it", name, end)
	case now.Add(min(expiryWarning, leaf.NotAfter.Sub(leaf.NotBefore)/5)).After(leaf.NotAfter): // warn later for short-lived certificates
		return fmt.Sprintf("the certificate in %s expires at %s; replace it", name, end)
	}
	if err := c.verifyOwn(m); err != nil {
		return err.Error()
	}
	return ""
}

// Verify returns an error if other nodes with the same CAs would reject this node's current
// certificate.
func (c *Credentials) Verify() error {
	if !c.Encrypted() {
		return nil
	}
	return c.verifyOwn(c.current.Load())
}

func (c *Credentials) verifyOwn(m *credentialSet) error {
	usages := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}
	if m.cfg.RequireClientCertificates {
		usages = append(usages, x509.ExtKeyUsageClientAuth)
	}
	for _, usage := range usages {
		host := ""
		if usage == x509.ExtKeyUsageServerAuth {
			host = m.cfg.Host
		}
		intermediates := parseChain(m.certificate.Certificate[1:])
		if err := verify(m.certificate.Leaf, intermediates, m.authorities, c.clock.Now(), host, usage); err != nil {
			return fmt.Errorf("nodes with the same CAs would reject the certificate in %s: %w", m.cfg.CertFile, err)
		}
	}
	return nil
}

// parseChain parses a certificate chain, skipping invalid certificates.
func parseChain(chain [][]byte) []*x509.Certificate {
	var certificates []*x509.Certificate
	for _, der := range chain {
		if certificate, err := x509.ParseCertificate(der); err == nil {
			certificates = append(certificates, certificate)
		}
	}
	return certificates
}
