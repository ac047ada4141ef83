package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/connect"
	"github.com/pghad/pghad/internal/app/task"
)

// connectFlags select the server to connect to.
type connectFlags struct {
	clientFlags
	connect.Target
}

func (f *connectFlags) add(cmd *cobra.Command) {
	f.clientFlags.add(cmd)
	cmd.Flags().StringVarP(&f.Node, "node", "m", "", "connect to `NODE`, regardless of its role")
	cmd.Flags().StringVarP(&f.Role, "role", "r", "primary", "connect to a node with this `ROLE`: primary, replica or any")
}

func (a *app) dsn() *cobra.Command {
	var (
		flags   connectFlags
		format  connect.Format
		balance bool
	)
	cmd := &cobra.Command{
		Use:   "dsn",
		Short: "Print a connection string for the cluster",
		Long: `dsn prints a connection string that lists all database servers, including those that
are down. It sets target_session_attrs, so the client finds the primary even after a
failover, and connect_timeout, so the client skips hosts that are down.

With --role replica, the client falls back to the primary if no replica is left, and the
string omits replicas with the noloadbalance tag. JDBC chooses a replica at random for
each connection. So does libpq 16 or later, by default only if the cluster runs such a
version; override that with --balance or --balance=false.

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
can read; for psql, use pghad psql --app. --database and --user name others. For another
user, or without a URL, the client supplies the password.`,
		Example: "  psql \"$(pghad dsn --driver libpq --database orders --user app)\"\n  pghad dsn --driver libpq --role replica\n  sudo pghad dsn --url --driver libpq\n  sudo pghad dsn --driver jdbc",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			if cmd.Flags().Changed("balance") {
				format.Balance = &balance
			}
			return a.runDSN(cmd.Context(), flags, format)
		}),
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&format.URL, "url", false, "print a URL, including the user and password if this node has them")
	cmd.Flags().StringVar(&format.Driver, "driver", "", "use the format and the settings of `DRIVER`")
	cmd.Flags().BoolVar(&format.Pooled, "pgbouncer", false, "connect through PgBouncer on the application's host")
	cmd.Flags().BoolVar(&format.Proxied, "proxy", false, "connect through pghad proxy on the application's host")
	cmd.Flags().StringVarP(&format.Database, "database", "d", "", "`NAME` of the database")
	cmd.Flags().StringVarP(&format.User, "user", "U", "", "`NAME` of the user")
	cmd.Flags().BoolVar(&balance, "balance", false, "with --role replica, choose a replica at random; the default depends on the driver")
	cmd.MarkFlagsMutuallyExclusive("proxy", "pgbouncer")
	return cmd
}

func (a *app) runDSN(ctx context.Context, flags connectFlags, format connect.Format) error {
	if err := format.Resolve(flags.Target); err != nil {
		return task.Usage(err)
	}
	c, servers, err := a.findServers(ctx, flags)
	if err != nil {
		return err
	}
	if a.json {
		if !format.Generic() || format.Database != "" || format.User != "" {
			return task.Usage(errors.New("--driver, --proxy, --pgbouncer, --database and --user cannot be used with JSON output"))
		}
		servers.WarnOmitted(ui{app: a})
		return a.printJSON(servers)
	}
	text, err := format.Render(ctx, ui{app: a}, c.cfg, servers)
	if err != nil {
		return err
	}
	if format.Generic() && a.terminal() {
		a.sayf("note: without --driver, a connection can hang if its host loses power; for psql, add --driver libpq")
	}
	return a.print(text + "\n")
}

// findServers returns the servers that match the flags, and the client, which it has closed.
func (a *app) findServers(ctx context.Context, flags connectFlags) (*client, connect.Servers, error) {
	if err := flags.Check(); err != nil {
		return nil, connect.Servers{}, task.Usage(err)
	}
	c, err := a.open(ctx, flags.clientFlags)
	if err != nil {
		return nil, connect.Servers{}, err
	}
	defer c.close()
	session := a.session(c, false)
	session.Records = c.glance
	servers, err := connect.Find(ctx, session, c.cfg, flags.Target)
	return c, servers, err
}
