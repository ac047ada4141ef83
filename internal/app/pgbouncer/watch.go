package pgbouncer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pghad/pghad/internal/watch"
)

var (
	authLine     = regexp.MustCompile(`(?m)^"((?:[^"\n]|"")*)"\s+"((?:[^"\n]|"")*)"`)
	passwordHash = regexp.MustCompile(`^(md5[0-9a-f]{32}$|SCRAM-SHA-256\$)`)
)

// WatchConfig completes the configuration of the Watcher that is passed to Run. The Watcher then
// confirms drains, and can find the primary without the agents.
func (d *Driver) WatchConfig(cfg watch.Config) watch.Config {
	cfg.Drain = d.drain
	cfg.Login = d.login
	if d.initialHost == "" {
		return cfg
	}
	cfg.Servers = []string{net.JoinHostPort(d.initialHost, d.initialPort)}
	for _, text := range cfg.URLs {
		if agent, err := url.Parse(text); err == nil {
			cfg.Servers = append(cfg.Servers, net.JoinHostPort(agent.Hostname(), d.initialPort))
		}
	}
	return cfg
}

// drain implements watch.Config.Drain. It waits until Run has paused the databases and PgBouncer has
// closed its server connections. If PgBouncer is down, it has no clients to wait for.
func (d *Driver) drain(ctx context.Context) {
	c := d.newConsole()
	defer c.close()
	if _, err := c.awaitNone(ctx, passTimeout, "DATABASES", "name", isRunning); err == nil {
		_, _ = c.awaitNone(ctx, passTimeout, "SERVERS", "database", func(row) bool { return true })
	}
}

// login implements watch.Config.Login. It logs in as PgBouncer does for one of its pools, because a
// server reveals its role only after authentication.
func (d *Driver) login(ctx context.Context, address string) (watch.Session, error) {
	c := d.newConsole()
	defer c.close()
	settings, err := c.settings(ctx)
	if err != nil {
		return nil, err
	}
	parameters, err := chooseLogin(ctx, c, settings["auth_file"])
	if err != nil {
		return nil, err
	}
	for parameter, setting := range map[string]string{
		"sslmode": "server_tls_sslmode", "sslrootcert": "server_tls_ca_file", "sslcert": "server_tls_cert_file", "sslkey": "server_tls_key_file",
	} {
		if value := settings[setting]; value != "" {
			parameters.Set(parameter, value)
		}
	}
	parameters.Set("target_session_attrs", "primary")
	parameters.Set("application_name", "pghad-pgbouncer")
	// In a connection URL, a plus sign does not stand for a space.
	cfg, err := pgconn.ParseConfig("postgresql://" + address + "/?" + strings.ReplaceAll(parameters.Encode(), "+", "%20"))
	if err != nil {
		return nil, fmt.Errorf("could not apply PgBouncer's TLS settings: %w", errors.Unwrap(err)) // without the password
	}
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if errors.Is(err, pgconn.ErrStandbyConnection) {
		return nil, watch.ErrStandby
	} else if err != nil {
		return nil, err
	}
	return conn, nil
}

// chooseLogin returns the connection parameters of a pool, preferably of one whose password is in the
// auth file. Otherwise, pgconn takes the password from the environment or the password file.
func chooseLogin(ctx context.Context, c *console, authFile string) (url.Values, error) {
	databases, err := c.show(ctx, "DATABASES", "name")
	if err != nil {
		return nil, err
	}
	pools, err := c.show(ctx, "POOLS", "database")
	if err != nil {
		return nil, err
	} else if len(pools) == 0 {
		return nil, errors.New("no client has connected to PgBouncer yet")
	}
	passwords := readPasswords(authFile)
	// The server may reject some pools, such as one with a mistyped database, so vary the choice.
	rand.Shuffle(len(pools), func(i, j int) { pools[i], pools[j] = pools[j], pools[i] })
	pool := pools[max(0, slices.IndexFunc(pools, func(pool row) bool { return passwords[pool["user"]] != "" }))]
	parameters := url.Values{"user": {pool["user"]}}
	if password := passwords[pool["user"]]; password != "" {
		parameters.Set("password", password)
	}
	for _, db := range databases {
		if db["name"] == pool["database"] {
			parameters.Set("dbname", db["database"])
		}
	}
	return parameters, nil
}

// readPasswords returns the plain-text passwords in PgBouncer's auth file, by user.
func readPasswords(path string) map[string]string {
	content, _ := os.ReadFile(path) //nolint:gosec // The file is optional, and a failed login is logged.
	passwords := map[string]string{}
	unquote := strings.NewReplacer(`""`, `"`).Replace
	for _, line := range authLine.FindAllStringSubmatch(string(content), -1) {
		if !passwordHash.MatchString(line[2]) {
			passwords[unquote(line[1])] = unquote(line[2])
		}
	}
	return passwords
}
