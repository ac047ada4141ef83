package connect

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/task"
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

// Format selects the form of a connection string, and the route to the servers.
type Format struct {
	Driver          string // "" for the settings that both libpq and pgx accept
	URL             bool
	Pooled, Proxied bool   // connect through PgBouncer or pghad proxy on the application's host
	Balance         *bool  // whether each connection picks a replica at random; nil for the default
	Database, User  string // "" for those in initdb.*, which only a URL contains
}

// Resolve replaces an alias of the driver, selects the driver's default route, and checks that the
// route can reach the target.
func (f *Format) Resolve(target Target) error {
	f.Driver = cmp.Or(driverAliases[f.Driver], f.Driver)
	if _, known := drivers[f.Driver]; !known && f.Driver != "" {
		names := slices.AppendSeq(slices.Collect(maps.Keys(drivers)), maps.Keys(driverAliases))
		slices.Sort(names)
		return fmt.Errorf("invalid --driver %q: expected one of %s", f.Driver, strings.Join(names, ", "))
	}
	routeChosen := f.indirect() || target.Node != ""
	if !routeChosen { // These drivers cannot detect a dead host themselves.
		f.Pooled = f.Driver == driverNode
		f.Proxied = f.Driver == driverPq
	}
	needsDirect := target.Node != "" || target.Role != "primary" || f.Driver == driverSubscription
	if f.indirect() && needsDirect {
		return errors.New("a connection through the proxy or PgBouncer cannot be combined with --node, --role or --driver subscription")
	}
	return nil
}

func (f *Format) indirect() bool { return f.Pooled || f.Proxied }

// Generic reports whether the string names the servers themselves, for no particular driver.
func (f *Format) Generic() bool { return f.Driver == "" && !f.indirect() }

// Render returns the connection string in a resolved format, and reports what else the client needs.
func (f *Format) Render(ctx context.Context, ui task.UI, cfg *config.Config, servers Servers) (text string, err error) {
	note := drivers[f.Driver].note
	switch {
	case f.Proxied:
		servers = servers.throughProxy()
		note = "this string needs pghad proxy on the application's host; see /usr/share/doc/pghad/docs/applications.md#the-proxy"
	case f.Pooled:
		servers = localPgBouncer()
		note = "this string needs PgBouncer on the application's host; see /usr/share/doc/pghad/docs/applications.md#pgbouncer"
	}
	servers.WarnOmitted(ui)
	servers.driver = f.Driver
	// A subscription needs the slot of one particular server.
	if servers.Session == sessions["replica"] && f.Driver != driverSubscription {
		servers.Session = preferStandby
		// libpq before 16 rejects the parameter, and a client often has the version of its servers.
		servers.balanced = f.Driver == driverJDBC || servers.version >= 160000
		if f.Balance != nil {
			servers.balanced = *f.Balance
		}
	}
	if f.URL || drivers[f.Driver].onlyURL {
		login := f.login(cfg.Initdb)
		servers.database = f.Database
		if text, err = servers.url(login); err != nil {
			return "", err
		}
		if f.User == "" || login.PasswordFile != "" {
			warnAboutCredentials(ctx, ui, cfg)
		}
	} else {
		text = servers.dsn() + f.loginKeywords()
	}
	if strings.Contains(text, libpqBalancing) {
		ui.Sayf("note: this string needs libpq 16 or later; for an older client, add --balance=false")
	}
	if note != "" {
		ui.Sayf("note: %s", note)
	}
	return text, nil
}

// login returns the role of a URL. The node knows only the password of the initial role.
func (f *Format) login(first config.Initdb) config.Initdb {
	if f.User != "" && f.User != first.Role() {
		first.PasswordFile = ""
	}
	first.Owner = cmp.Or(f.User, first.Role())
	return first
}

// loginKeywords returns the end of a string that is not a URL.
func (f *Format) loginKeywords() (text string) {
	if f.Database != "" {
		text += " dbname=" + quoteConninfo(f.Database)
	}
	if f.User != "" {
		text += " user=" + quoteConninfo(f.User)
	}
	return text
}

// warnAboutCredentials warns if the user and password in a URL are wrong or missing.
func warnAboutCredentials(ctx context.Context, ui task.UI, cfg *config.Config) {
	wrong, _ := preflight.PasswordWarnings(ctx, cfg) // PostgreSQL need not be running here.
	for _, warning := range wrong {
		ui.Sayf("warning: %s", warning)
	}
	if cfg.Witness.Enabled && cfg.Initdb.PasswordFile == "" {
		ui.Sayf("warning: the URL has no password, because a witness does not store it; run the command on a database server")
	} else if cfg.Initdb.Role() == "" {
		ui.Sayf("warning: the URL has no user, password or database, because initdb.database is not set on this node; "+
			"add them, or, if pghad init created an empty cluster, run pghad bundle %s and join that bundle here", cmp.Or(cfg.Node, "NODE"))
	}
}

// The proxy's default address. Every node's certificate has that name.
const (
	ProxyHost = "localhost"
	ProxyPort = 6433
)

// localPgBouncer returns the address in examples/pgbouncer/pgbouncer.ini.
func localPgBouncer() Servers {
	return Servers{Hosts: []string{"127.0.0.1"}, Ports: []int{6432}, pooled: true}
}

// throughProxy replaces the servers with the proxy's default address. Only certificates from pghad are known
// to have that name.
func (s Servers) throughProxy() Servers {
	s.Hosts = []string{ProxyHost}
	s.Ports = []int{ProxyPort}
	s.omitted = nil
	s.proxied = true
	roots, _ := os.ReadFile(s.SSLRootCert) // There is none without TLS.
	if slices.ContainsFunc(certs.Parse(roots), func(ca *x509.Certificate) bool { return !certs.FromInit(ca) }) {
		s.SSLMode = "verify-ca"
	}
	return s
}

const (
	// preferStandby is the session type that falls back to the primary if no replica is left.
	preferStandby = "prefer-standby"
	// libpqBalancing makes each connection try the hosts in another order.
	libpqBalancing = "load_balance_hosts=random"
)

// connectTimeout is the client's timeout per node, in seconds. It is needed because a host that is
// down does not refuse connections. Two seconds is libpq's minimum.
const connectTimeout = 2

// parameters returns the driver's connection parameters as name=value, with values escaped by the
// given function.
func (s Servers) parameters(escape func(string) string) []string {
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
		if s.balanced {
			list = append(list, libpqBalancing)
		}
	case driverSubscription:
		// A subscription ignores connect_timeout, so only the user timeout gets it past a dead host.
		list = []string{list[0], "keepalives_idle=1", "keepalives_interval=1", "keepalives_count=3", "tcp_user_timeout=3000"}
	case driverJDBC:
		target := map[string]string{"read-write": "primary", preferStandby: "preferSecondary", "any": "any"}[s.Session]
		list = []string{"targetServerType=" + target, "connectTimeout=" + timeout, "tcpKeepAlive=true"}
		if s.balanced {
			list = append(list, "loadBalanceHosts=true")
		}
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

func (s Servers) dsn() string {
	return fmt.Sprintf("host=%s port=%s %s", strings.Join(s.Hosts, ","), s.portText(), strings.Join(s.parameters(quoteConninfo), " "))
}

// quoteConninfo quotes a connection string value if necessary.
func quoteConninfo(value string) string {
	if !strings.ContainsAny(value, `'\`) && !strings.ContainsFunc(value, unicode.IsSpace) {
		return value
	}
	return pgquote.Conninfo(value)
}

// url returns the connection string as a URL. It includes the initial database and its owner if
// they are configured.
func (s Servers) url(first config.Initdb) (string, error) {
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
	return scheme + user + strings.Join(hosts, ",") + "/" + escapeURL(cmp.Or(s.database, first.Database)) + "?" + strings.Join(parameters, "&"), nil
}

// escapeURL escapes text for any part of a URL. libpq does not decode a plus sign as a space.
func escapeURL(text string) string { return strings.ReplaceAll(url.QueryEscape(text), "+", "%20") }
