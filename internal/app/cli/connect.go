package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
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
		flags     connectFlags
		asAddress bool
	)
	cmd := &cobra.Command{
		Use:   "dsn",
		Short: "Print a connection string for the cluster",
		Long: `dsn prints a connection string for libpq and compatible drivers. It lists all nodes
and sets target_session_attrs, so the client finds the primary even after a
failover. It also sets connect_timeout, so the client skips hosts that are down.

If the nodes verify each other's certificates, the client is set up to do the same;
copy the sslrootcert file to the client's host. The client supplies its own user,
database and password.

With --url, dsn prints a postgresql:// URL. On the node that created the cluster, the
URL includes the database from initdb.database, its owner and the owner's password,
so treat it as a secret.`,
		Example: "  psql \"$(pghad dsn) dbname=orders user=app\"\n  pghad dsn --role replica\n  psql \"$(sudo pghad dsn --url)\"",
		Args:    cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			c, servers, err := a.findServers(cmd.Context(), flags)
			if err != nil {
				return err
			}
			if c.json {
				return a.printJSON(servers)
			}
			if !asAddress {
				return a.print(servers.dsn() + "\n")
			}
			address, err := servers.url(c.cfg.Initdb)
			if err != nil {
				return err
			}
			return a.print(address + "\n")
		}),
	}
	flags.add(cmd)
	cmd.Flags().BoolVar(&asAddress, "url", false, "print a URL, including the user and password if this node has them")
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

	own string // host:port of the local node, or ""
}

// findServers reads the records and selects the servers that match the flags.
func (a *app) findServers(ctx context.Context, flags connectFlags) (*client, servers, error) {
	session := map[string]string{"primary": "read-write", "replica": "standby", "any": "any"}[flags.role]
	if session == "" {
		return nil, servers{}, &usageError{fmt.Errorf("invalid --role %q: expected primary, replica or any", flags.role)}
	}
	c, err := a.open(ctx, flags.clientFlags)
	if err != nil {
		return nil, servers{}, err
	}
	defer c.close()
	records, err := c.records(ctx)
	if err != nil {
		return nil, servers{}, err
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
// is listed first for a read-write session and last for any other session type.
func chooseServers(records record.Cluster, node, session string) (servers, error) {
	found := servers{Session: session}
	var names []string
	for _, member := range records.Members {
		host, port, err := member.Value.Address()
		names = append(names, member.Name)
		if err != nil || node != "" && member.Name != node {
			continue
		}
		at := len(found.Hosts)
		if (member.Name == records.Leader.Holder) == (session == "read-write") {
			at = 0
		}
		found.Hosts, found.Ports = slices.Insert(found.Hosts, at, host), slices.Insert(found.Ports, at, port)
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
	s.SSLMode, s.SSLRootCert = nodes.SSLMode, nodes.SSLRootCert
}

// connectTimeout is the client's timeout per node, in seconds. It is needed because a host that is
// down does not refuse connections. Two seconds is libpq's minimum.
const connectTimeout = 2

func (s servers) dsn() string {
	text := fmt.Sprintf("host=%s port=%s target_session_attrs=%s connect_timeout=%d", strings.Join(s.Hosts, ","), s.portText(), s.Session, connectTimeout)
	if s.SSLMode != "" {
		text += fmt.Sprintf(" sslmode=%s sslrootcert=%s", s.SSLMode, quoteConninfo(s.SSLRootCert))
	}
	return text
}

// quoteConninfo quotes a connection string value if necessary.
func quoteConninfo(value string) string {
	if !strings.ContainsAny(value, ` '\\`) {
		return value
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}

// url returns the connection string as a URL. It includes the initial database and its owner if
// they are configured.
func (s servers) url(first config.Initdb) (string, error) {
	hosts := make([]string, len(s.Hosts))
	for i, host := range s.Hosts {
		hosts[i] = net.JoinHostPort(host, strconv.Itoa(s.Ports[i]))
	}
	parameters := fmt.Sprintf("target_session_attrs=%s&connect_timeout=%d", s.Session, connectTimeout)
	if s.SSLMode != "" {
		parameters += "&sslmode=" + s.SSLMode + "&sslrootcert=" + url.PathEscape(s.SSLRootCert)
	}
	user := ""
	if role := first.Role(); role != "" {
		user = url.PathEscape(role)
		if first.PasswordFile != "" {
			password, err := config.ReadSecretFile(first.PasswordFile)
			if err != nil {
				return "", fmt.Errorf("could not read the password of role %s: %w", role, err)
			}
			user += ":" + strings.ReplaceAll(url.QueryEscape(password.Reveal()), "+", "%20")
		}
		user += "@"
	}
	return "postgresql://" + user + strings.Join(hosts, ",") + "/" + url.PathEscape(first.Database) + "?" + parameters, nil
}
