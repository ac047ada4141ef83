package zk

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/go-zookeeper/zk"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
)

// defaultDialTimeout is the default timeout for one connection attempt to one member. It is short
// enough that a renewal can skip an unresponsive member and try another.
const defaultDialTimeout = time.Second

// Config configures a Store.
type Config struct {
	// Servers lists the ensemble members as host:port; the default port is 2181. Host names are
	// resolved again for every round of connection attempts, and may have several addresses.
	Servers []string
	// Chroot is the znode under which all keys are stored, such as /pghad. Empty or "/" means the
	// root. It is created if it does not exist.
	Chroot string
	// TLS configures TLS. If it is nil, connections are unencrypted. Without a ServerName, the
	// certificate must match the host name in Servers.
	TLS *tls.Config
	// CurrentRoots, if set, supplies the CA certificates for each new connection instead of
	// TLS.RootCAs. Existing connections are unaffected. It requires TLS and must be safe for
	// concurrent use.
	CurrentRoots func() (*x509.CertPool, error)
	// Username and Password authenticate with ZooKeeper's digest scheme.
	Username, Password string
	// CurrentPassword, if set, supplies the password instead of Password. It is called for each
	// connection and whenever an ACL rejects a call, and must be safe for concurrent use. A new
	// password is added to the existing credentials of the same connection and session. If the
	// function fails, the last password is used.
	//
	// ZooKeeper has no user database. To change a password, add ACLs for the new digest to the
	// znodes before removing those for the old one, and set ACL to both during the transition.
	CurrentPassword func() (string, error)
	// ACL is applied to every created znode. The default grants all permissions to the configured
	// user, or to everyone if there is no user.
	ACL []zk.ACL
	// DialTimeout limits one connection attempt to one member, including the TLS and ZooKeeper
	// handshakes. The default is 1 s.
	DialTimeout time.Duration
	// lookup resolves a host name. The default is the system resolver.
	lookup func(ctx context.Context, host string) ([]string, error)
	// Clock times sessions and reconnection attempts. The default is the real clock.
	Clock clock.Clock
	// Logger records watch disconnections and reconnections, and lost sessions. If it is nil, logs
	// are discarded.
	Logger *slog.Logger
}

// complete validates the configuration and fills in the defaults.
func (c *Config) complete() error {
	if len(c.Servers) == 0 {
		return fmt.Errorf("ZooKeeper requires at least one server: %w", dcs.ErrInvalid)
	}
	servers := make([]string, len(c.Servers))
	for i, server := range c.Servers {
		address, err := withPort(server)
		if err != nil {
			return err
		}
		servers[i] = address
	}
	c.Servers = servers
	if c.Chroot == "/" {
		c.Chroot = ""
	}
	if err := validateChroot(c.Chroot); err != nil {
		return err
	}
	if c.CurrentRoots != nil && c.TLS == nil {
		return fmt.Errorf("CA certificates are configured, but TLS is not: %w", dcs.ErrInvalid)
	}
	if (c.Username == "") != (c.Password == "" && c.CurrentPassword == nil) {
		return fmt.Errorf("ZooKeeper user name and password must be set together: %w", dcs.ErrInvalid)
	}
	if strings.Contains(c.Username, ":") {
		return fmt.Errorf("ZooKeeper user name %q must not contain a colon: %w", c.Username, dcs.ErrInvalid)
	}
	if c.DialTimeout < 0 {
		return fmt.Errorf("dial timeout must not be negative, got %s: %w", c.DialTimeout, dcs.ErrInvalid)
	}
	c.defaults()
	return nil
}

func (c *Config) defaults() {
	if password := c.Password; c.CurrentPassword == nil {
		c.CurrentPassword = func() (string, error) { return password, nil }
	}
	c.CurrentPassword = recovery.KeepLast(c.CurrentPassword)
	c.CurrentRoots = recovery.KeepLast(c.CurrentRoots)
	if c.ACL == nil {
		c.ACL = zk.WorldACL(zk.PermAll)
		if c.Username != "" {
			c.ACL = zk.AuthACL(zk.PermAll)
		}
	}
	if c.DialTimeout == 0 {
		c.DialTimeout = defaultDialTimeout
	}
	if c.lookup == nil {
		c.lookup = recovery.LookupHost
	}
	if c.Clock == nil {
		c.Clock = clock.New()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
}

// withPort adds ZooKeeper's default port to an address that has none.
func withPort(server string) (string, error) {
	host, port, err := net.SplitHostPort(server)
	if err != nil {
		host = strings.Trim(server, "[]")
		port = strconv.Itoa(zk.DefaultPort)
		if strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return "", fmt.Errorf("invalid ZooKeeper server %q: expected host:port: %w", server, dcs.ErrInvalid)
		}
	}
	n, err := strconv.Atoi(port)
	validPort := err == nil && n >= 1 && n <= 65535
	if !validPort || host == "" {
		return "", fmt.Errorf("invalid ZooKeeper server %q: expected host:port: %w", server, dcs.ErrInvalid)
	}
	return net.JoinHostPort(host, port), nil
}

// validateChroot checks that chroot is a valid ZooKeeper path outside /zookeeper.
func validateChroot(chroot string) error {
	if chroot == "" {
		return nil
	}
	if err := dcs.ValidateKey(chroot); err != nil {
		return fmt.Errorf("chroot: %w", err)
	}
	if chroot == "/zookeeper" || strings.HasPrefix(chroot, "/zookeeper/") {
		return fmt.Errorf("chroot %q is reserved for ZooKeeper's own use: %w", chroot, dcs.ErrInvalid)
	}
	if i := strings.IndexFunc(chroot, disallowed); i >= 0 {
		return fmt.Errorf("chroot %q has a character at byte %d that ZooKeeper does not allow in a path: %w", chroot, i, dcs.ErrInvalid)
	}
	return nil
}
