package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// connectFlags select the server to connect to.
type connectFlags struct {
	clientFlags
	node, role string
}

func (f *connectFlags) add(cmd *cobra.Command) {
	f.clientFlags.add(cmd)
	cmd.Flags().StringVarP(&f.node, "node", "m", "", "connect to `NODE`, regardless of its role")
	cmd.Flags().StringVarP(&f.role, "role", "r", "primary", "connect to a node with this `ROLE`: primary, replica or any")
}

func (a *app) dsn() *cobra.Command {
	var (
		flags                      connectFlags
		asAddress, pooled, proxied bool
		driver                     string
	)
	cmd := &cobra.Command{
		Use:   "dsn",
		Short: "Print a connection string for the cluster",
		Long: `dsn prints a connection string that lists all database servers, including those that
are down. It sets target_session_attrs, so the client finds the primary even after a
failover, and connect_timeout, so the client skips hosts that are down.

With --proxy, the string instead names pghad proxy on the application's host.

Specify --driver, because each driver has its own settings for detecting that the host
of an open connection has lost power:

  libpq, psycopg      TCP keepalives and a TCP user timeout; also for psql
  sqlalchemy, django  the same, in a URL for create_engine or dj-database-url
  pgx, ent, sqlx      none, because the Go package pgxha sets the socket options
  asyncpg, jdbc       a URL; these need --proxy, or the settings in
                      /usr/share/doc/pghad/docs/drivers.md
  node-postgres       a URL; implies --pgbouncer without --proxy or --node
  lib/pq              implies --proxy without --pgbouncer or --node
  subscription        the CONNECTION string of a subscription to this cluster

Without --driver, the string has only the settings that both libpq and pgx accept, and
an open connection can hang for minutes or hours.

If the nodes verify each other's certificates, the client is set up to do the same;
copy the sslrootcert file to the client's host.

A URL includes the database from initdb.database, its owner and the owner's password,
so treat it as a secret. Do not pass it in a command's arguments, which other local users
can read; for psql, use pghad psql --app. Without a URL, the client supplies its own user,
database and password.`,
		Example: "  psql \"$(pghad dsn --driver libpq) dbname=orders user=app\"\n  pghad dsn --driver libpq --role replica\n  sudo pghad dsn --url --driver libpq\n  sudo pghad dsn --driver jdbc",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			driver := cmp.Or(driverAliases[driver], driver)
			format, known := drivers[driver]
			pooled := pooled
			proxied := proxied
			routeChosen := pooled || proxied || flags.node != ""
			if !routeChosen { // These drivers cannot detect a dead host themselves.
				pooled = driver == driverNode
				proxied = driver == driverPq
			}
			indirect := pooled || proxied
			needsDirect := flags.node != "" || flags.role != "primary" || driver == driverSubscription
			switch {
			case !known && cmd.Flags().Changed("driver"):
				names := slices.AppendSeq(slices.Collect(maps.Keys(drivers)), maps.Keys(driverAliases))
				slices.Sort(names)
				return task.Usage(fmt.Errorf("invalid --driver %q: expected one of %s", driver, strings.Join(names, ", ")))
			case indirect && needsDirect:
				return task.Usage(errors.New("a connection through the proxy or PgBouncer cannot be combined with --node, --role or --driver subscription"))
			}
			c, servers, err := a.findServers(cmd.Context(), flags)
			if err != nil {
				return err
			}
			note := format.note
			switch {
			case c.json && (known || indirect):
				return task.Usage(errors.New("--driver, --proxy and --pgbouncer cannot be used with JSON output"))
			case proxied:
				servers = servers.throughProxy()
				note = "this string needs pghad proxy on the application's host; see /usr/share/doc/pghad/docs/applications.md#the-proxy"
			case pooled:
				servers = localPgBouncer()
				note = "this string needs PgBouncer on the application's host; see /usr/share/doc/pghad/docs/applications.md#pgbouncer"
			case !known && a.terminal():
				note = "without --driver, a connection can hang if its host loses power; for psql, add --driver libpq"
			}
			if len(servers.omitted) > 0 {
				a.sayf("warning: the address of %s is unknown and was omitted; run pghad dsn again when all nodes are running", strings.Join(servers.omitted, ", "))
			}
			if c.json {
				return a.printJSON(servers)
			}
			servers.driver = driver
			text := servers.dsn()
			if asAddress || format.onlyURL {
				if text, err = servers.url(c.cfg.Initdb); err != nil {
					return err
				}
				wrong, _ := preflight.PasswordWarnings(cmd.Context(), c.cfg) // PostgreSQL need not be running here.
				for _, warning := range wrong {
					a.sayf("warning: %s", warning)
				}
				if c.cfg.Witness.Enabled && c.cfg.Initdb.PasswordFile == "" {
					a.sayf("warning: the URL has no password, because a witness does not store it; run the command on a database server")
				} else if c.cfg.Initdb.Role() == "" {
					a.sayf("warning: the URL has no user, password or database, because initdb.database is not set on this node; "+
						"add them, or, if pghad init created an empty cluster, run pghad bundle %s and join that bundle here", cmp.Or(c.cfg.Node, "NODE"))
				}
			}
			if note != "" {
				a.sayf("note: %s", note)
			}
			return a.print(text + "\n")
		}),
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&asAddress, "url", false, "print a URL, including the user and password if this node has them")
	cmd.Flags().StringVar(&driver, "driver", "", "use the format and the settings of `DRIVER`")
	cmd.Flags().BoolVar(&pooled, "pgbouncer", false, "connect through PgBouncer on the application's host")
	cmd.Flags().BoolVar(&proxied, "proxy", false, "connect through pghad proxy on the application's host")
	cmd.MarkFlagsMutuallyExclusive("proxy", "pgbouncer")
	return cmd
}

// servers lists the servers that a client may connect to. The JSON format is stable: fields may be
// added but are never renamed or removed.
type servers struct {
	Hosts   []string `json:"hosts"`
	Ports   []int    `json:"ports"`
	Session string   `json:"target_session_attrs"`
	// TLS settings for the client. They are empty if the nodes do not verify each other.
	SSLMode     string `json:"sslmode,omitempty"`
	SSLRootCert string `json:"sslrootcert,omitempty"`

	own     string   // host:port of the local node, or ""
	omitted []string // the nodes whose address is unknown
	driver  string   // the value of --driver
	pooled  bool     // the server is a PgBouncer
	proxied bool     // the server is pghad proxy
}

// findServers reads the records and selects the servers that match the flags. If the store is
// unavailable, it uses the addresses that the local agent has saved.
func (a *app) findServers(ctx context.Context, flags connectFlags) (*client, servers, error) {
	session := map[string]string{"primary": "read-write", "replica": "standby", "any": "any"}[flags.role]
	if session == "" {
		return nil, servers{}, task.Usage(fmt.Errorf("invalid --role %q: expected primary, replica or any", flags.role))
	}
	c, err := a.open(ctx, flags.clientFlags)
	if err != nil {
		return nil, servers{}, err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		saved := clusterview.SavedAddresses(c.cfg)
		if len(saved) == 0 || ctx.Err() != nil {
			return nil, servers{}, err
		}
		// The client finds the primary by itself, so the addresses are all that it needs.
		a.sayf("warning: using the addresses that this node saw last: %v", err)
		records = stored.Cluster{}
		for _, node := range slices.Sorted(maps.Keys(saved)) {
			host := stored.Host{Name: node}
			host.Value.ConnURL = saved[node]
			records.Members = append(records.Members, host)
		}
	}
	found, err := chooseServers(records, flags.node, session)
	if err != nil {
		return nil, servers{}, fmt.Errorf("cluster %s: %w", c.cfg.Cluster, err)
	}
	found.verify(c.cfg.Postgres.Replication)
	if own, there := records.Member(c.cfg.Node); there {
		if host, port, err := own.Address(); err == nil {
			found.own = net.JoinHostPort(host, strconv.Itoa(port))
		}
	}
	return c, found, nil
}

// chooseServers returns the server of the given node, or all servers if node is empty. The leader
// is listed first for a read-write session and after the replicas for any other session type. Nodes
// that are down come last, because each of them can delay a connection by the timeout.
func chooseServers(records stored.Cluster, node, session string) (servers, error) {
	found := servers{Session: session}
	if clusterstate.IsWitness(records, node) {
		return found, fmt.Errorf("%s is a witness and accepts no clients; choose a database server", node)
	}
	var names []string
	for _, member := range records.Members {
		host, port, err := member.Value.Address()
		names = append(names, member.Name)
		if node != "" && member.Name != node || member.Value.Witness {
			continue
		}
		if err != nil {
			found.omitted = append(found.omitted, member.Name)
			continue
		}
		at := len(found.Hosts)
		if (member.Name == records.Leader.Holder) == (session == "read-write") {
			at = 0
		}
		found.Hosts = slices.Insert(found.Hosts, at, host)
		found.Ports = slices.Insert(found.Ports, at, port)
	}
	for _, absent := range clusterstate.Absent(records) {
		names = append(names, absent.Node)
		if node != "" && absent.Node != node || clusterstate.IsWitness(records, absent.Node) {
			continue
		}
		if host, port, err := (stored.Member{ConnURL: records.Status.Value.Nodes[absent.Node].ConnURL}).Address(); err == nil {
			found.Hosts = append(found.Hosts, host)
			found.Ports = append(found.Ports, port)
		} else {
			found.omitted = append(found.omitted, absent.Node)
		}
	}
	switch {
	case node != "" && !slices.Contains(names, node):
		return found, fmt.Errorf("unknown node %q; the nodes are %s", node, strings.Join(names, ", "))
	case len(found.Hosts) == 0:
		return found, errors.New("no node has published its PostgreSQL address; see pghad list")
	case node != "":
		found.Session = "any"
	}
	return found, nil
}

func (s servers) portText() string {
	ports := make([]string, len(s.Ports))
	for i, port := range s.Ports {
		ports[i] = strconv.Itoa(port)
	}
	return strings.Join(ports, ",")
}

// verify copies the TLS verification settings that the nodes use among themselves to the client's
// settings, provided that the CA file is world-readable.
func (s *servers) verify(nodes config.Replication) {
	info, err := os.Stat(nodes.SSLRootCert)
	if err != nil || info.Mode().Perm()&0o004 == 0 || !strings.HasPrefix(nodes.SSLMode, "verify-") {
		return
	}
	s.SSLMode = nodes.SSLMode
	s.SSLRootCert = nodes.SSLRootCert
}
