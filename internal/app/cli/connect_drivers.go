package cli

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/pgquote"
)

// These are the values of --driver, apart from driverAliases.
const (
	driverLibpq      = "libpq"
	driverPgx        = "pgx"
	driverJDBC       = "jdbc"
	driverAsyncpg    = "asyncpg"
	driverSQLAlchemy = "sqlalchemy"
	driverDjango     = "django"
	driverNode       = "node-postgres"
	driverPq         = "lib/pq"
	// driverSubscription is for CREATE SUBSCRIPTION.
	driverSubscription = "subscription"
)

var driverAliases = map[string]string{"psql": driverLibpq, "psycopg": driverLibpq, "ent": driverPgx, "sqlx": driverPgx}

var drivers = map[string]struct {
	onlyURL bool
	note    string // advice for a direct connection that the string cannot express
}{
	driverLibpq:        {},
	driverSQLAlchemy:   {onlyURL: true},
	driverDjango:       {onlyURL: true},
	driverPq:           {false, "lib/pq cannot detect a dead host"},
	driverNode:         {true, "node-postgres cannot detect a dead host"},
	driverAsyncpg:      {true, "asyncpg detects a dead host only with the connect function in /usr/share/doc/pghad/docs/drivers.md"},
	driverJDBC:         {true, "JDBC cannot detect a dead host and then hangs; use --proxy, or the kernel settings in /usr/share/doc/pghad/docs/drivers.md"},
	driverPgx:          {false, "pgx has no connection parameter that detects a dead host; pass the pool's configuration to Follow in github.com/pghad/pghad/pgxha"},
	driverSubscription: {false, "add dbname, user and password, and create the subscription WITH (failover = true)"},
}

// localPgBouncer returns the address in examples/pgbouncer/pgbouncer.ini.
func localPgBouncer() servers {
	return servers{Hosts: []string{"127.0.0.1"}, Ports: []int{6432}, pooled: true}
}

// throughProxy replaces the servers with the proxy's default address. Only certificates from pghad are known
// to have that name.
func (s servers) throughProxy() servers {
	s.Hosts = []string{proxyHost}
	s.Ports = []int{proxyPort}
	s.omitted = nil
	s.proxied = true
	roots, _ := os.ReadFile(s.SSLRootCert) // There is none without TLS.
	if slices.ContainsFunc(certs.Parse(roots), func(ca *x509.Certificate) bool { return !certs.FromInit(ca) }) {
		s.SSLMode = "verify-ca"
	}
	return s
}

// connectTimeout is the client's timeout per node, in seconds. It is needed because a host that is
// down does not refuse connections. Two seconds is libpq's minimum.
const connectTimeout = 2

// parameters returns the driver's connection parameters as name=value, with values escaped by the
// given function.
func (s servers) parameters(escape func(string) string) []string {
	if s.pooled {
		// There is no timeout, because PgBouncer holds clients during a failover. Before version 1.24,
		// it does not support named prepared statements by default.
		unprepared := map[string][]string{driverJDBC: {"prepareThreshold=0"}, driverPgx: {"default_query_exec_mode=cache_describe"}, driverPq: {"binary_parameters=yes"}}
		return append(unprepared[s.driver], "sslmode=disable")
	}
	timeout := strconv.Itoa(connectTimeout)
	list := []string{"target_session_attrs=" + s.Session, "connect_timeout=" + timeout}
	switch s.driver {
	case driverAsyncpg:
		list = list[:1] // asyncpg would send connect_timeout to the server.
	case driverNode, driverPq:
		list = nil
	case driverLibpq, driverSQLAlchemy, driverDjango:
		// Keepalives cover a client that waits for a result, and the user timeout covers one whose
		// request is unacknowledged. pgx would send these parameters to the server.
		list = append(list, "keepalives_idle=1", "keepalives_interval=1", "keepalives_count=4", "tcp_user_timeout=5000")
	case driverSubscription:
		// A subscription ignores connect_timeout, so only the user timeout gets it past a dead host.
		list = []string{list[0], "keepalives_idle=1", "keepalives_interval=1", "keepalives_count=3", "tcp_user_timeout=3000"}
	case driverJDBC:
		target := map[string]string{"read-write": "primary", "standby": "secondary", "any": "any"}[s.Session]
		list = []string{"targetServerType=" + target, "connectTimeout=" + timeout, "tcpKeepAlive=true"}
	}
	if s.proxied { // The proxy finds the primary, and holds clients during a failover.
		list = nil
	}
	switch {
	case s.driver == driverPq && s.SSLMode == "":
		list = append(list, "sslmode=disable") // Its default is require.
	case s.driver == driverNode && s.SSLMode == "verify-ca":
		list = append(list, "uselibpqcompat=true") // It would otherwise verify the name too.
	}
	if s.SSLMode != "" {
		list = append(list, "sslmode="+s.SSLMode, "sslrootcert="+escape(s.SSLRootCert))
	}
	return list
}

func (s servers) dsn() string {
	return fmt.Sprintf("host=%s port=%s %s", strings.Join(s.Hosts, ","), s.portText(), strings.Join(s.parameters(quoteConninfo), " "))
}

// quoteConninfo quotes a connection string value if necessary.
func quoteConninfo(value string) string {
	if !strings.ContainsAny(value, ` '\\`) {
		return value
	}
	return pgquote.Conninfo(value)
}

// url returns the connection string as a URL. It includes the initial database and its owner if
// they are configured.
func (s servers) url(first config.Initdb) (string, error) {
	hosts := make([]string, len(s.Hosts))
	for i, host := range s.Hosts {
		hosts[i] = net.JoinHostPort(host, strconv.Itoa(s.Ports[i]))
	}
	scheme := "postgresql://"
	user := ""
	parameters := s.parameters(escapeURL)
	if s.driver == driverSQLAlchemy {
		scheme = "postgresql+psycopg://"
	}
	if len(hosts) > 1 && (s.driver == driverSQLAlchemy || s.driver == driverDjango) { // Their parsers allow only one host.
		hosts = nil
		parameters = slices.Insert(parameters, 0, "host="+strings.Join(s.Hosts, ","), "port="+s.portText())
	}
	role := first.Role()
	password := ""
	if role != "" && first.PasswordFile != "" {
		secret, err := config.ReadSecretFile(first.PasswordFile)
		if err != nil {
			return "", fmt.Errorf("could not read the password of role %s: %w", role, err)
		}
		password = secret.Reveal()
	}
	switch {
	case s.driver == driverJDBC:
		scheme = "jdbc:postgresql://"
		if role != "" {
			parameters = append(parameters, "user="+escapeURL(role))
		}
		if password != "" {
			parameters = append(parameters, "password="+escapeURL(password))
		}
	case password != "":
		user = escapeURL(role) + ":" + escapeURL(password) + "@"
	case role != "":
		user = escapeURL(role) + "@"
	}
	return scheme + user + strings.Join(hosts, ",") + "/" + escapeURL(first.Database) + "?" + strings.Join(parameters, "&"), nil
}

// escapeURL escapes text for any part of a URL. libpq does not decode a plus sign as a space.
func escapeURL(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
