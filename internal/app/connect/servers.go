// Package connect finds the servers of a cluster for a client. It builds the connection strings of
// pghad dsn, and runs psql for pghad psql.
package connect

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
)

// Servers lists the servers that a client may connect to. The JSON format is stable: fields may be
// added but are never renamed or removed.
type Servers struct {
	Hosts   []string `json:"hosts"`
	Ports   []int    `json:"ports"`
	Session string   `json:"target_session_attrs"`
	// TLS settings for the client. They are empty if the nodes do not verify each other.
	SSLMode     string `json:"sslmode,omitempty"`
	SSLRootCert string `json:"sslrootcert,omitempty"`

	own      string   // host:port of the local node, or ""
	omitted  []string // the nodes whose address is unknown
	driver   string   // the value of --driver
	database string   // the value of --database
	version  int      // the newest version of PostgreSQL, or 0 if it is unknown
	balanced bool     // the driver should choose a host at random, if it can
	pooled   bool     // the server is a PgBouncer
	proxied  bool     // the server is pghad proxy
}

// Target selects the servers to connect to.
type Target struct {
	Node string // "" for any node with the role
	Role string
}

// sessions maps each role to its value of target_session_attrs.
var sessions = map[string]string{"primary": "read-write", "replica": "standby", "any": "any"}

// Check returns an error if the role is invalid.
func (t Target) Check() error {
	if sessions[t.Role] == "" {
		return fmt.Errorf("invalid --role %q: expected primary, replica or any", t.Role)
	}
	return nil
}

// Find reads the records and selects the servers that match a valid target. If the store is
// unavailable, it uses the addresses that the local agent has saved.
func Find(ctx context.Context, s *task.Session, cfg *config.Config, target Target) (Servers, error) {
	records, err := s.Records(ctx)
	if err != nil {
		saved := clusterview.SavedAddresses(cfg)
		if len(saved) == 0 || ctx.Err() != nil {
			return Servers{}, err
		}
		// The client finds the primary by itself, so the addresses are all that it needs.
		s.Sayf("warning: using the addresses that this node saw last: %v", err)
		records = stored.Cluster{}
		for _, node := range slices.Sorted(maps.Keys(saved)) {
			host := stored.Host{Name: node}
			host.Value.ConnURL = saved[node]
			records.Members = append(records.Members, host)
		}
	}
	found, err := chooseServers(records, target.Node, sessions[target.Role])
	if err != nil {
		return Servers{}, fmt.Errorf("cluster %s: %w", cfg.Cluster, err)
	}
	found.verify(cfg.Postgres.Replication)
	if own, there := records.Member(cfg.Node); there {
		if host, port, err := own.Address(); err == nil {
			found.own = net.JoinHostPort(host, strconv.Itoa(port))
		}
	}
	return found, nil
}

// WarnOmitted warns about the nodes whose address is unknown.
func (s Servers) WarnOmitted(ui task.UI) {
	if len(s.omitted) > 0 {
		ui.Sayf("warning: the address of %s is unknown and was omitted; run pghad dsn again when all nodes are running", strings.Join(s.omitted, ", "))
	}
}

// chooseServers returns the server of the given node, or all servers if node is empty. The leader
// is listed first for a read-write session and after the replicas for any other session type. Nodes
// that are down come last, because each of them can delay a connection by the timeout.
func chooseServers(records stored.Cluster, node, session string) (Servers, error) {
	found := Servers{Session: session}
	if clusterstate.IsWitness(records, node) {
		return found, fmt.Errorf("%s is a witness and accepts no clients; choose a database server", node)
	}
	var names []string
	for _, member := range records.Members {
		host, port, err := member.Value.Address()
		names = append(names, member.Name)
		found.version = max(found.version, member.Value.Server)
		if node != "" && member.Name != node || member.Value.Witness {
			continue
		}
		// The primary stays in the list, because the client may have to fall back to it.
		takesNoReads := member.Value.Tags.NoLoadBalance && member.Name != records.Leader.Holder
		if node == "" && session == sessions["replica"] && takesNoReads {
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

func (s Servers) portText() string {
	ports := make([]string, len(s.Ports))
	for i, port := range s.Ports {
		ports[i] = strconv.Itoa(port)
	}
	return strings.Join(ports, ",")
}

// verify copies the TLS verification settings that the nodes use among themselves to the client's
// settings, provided that the CA file is world-readable.
func (s *Servers) verify(nodes config.Replication) {
	info, err := os.Stat(nodes.SSLRootCert)
	if err != nil || info.Mode().Perm()&0o004 == 0 || !strings.HasPrefix(nodes.SSLMode, "verify-") {
		return
	}
	s.SSLMode = nodes.SSLMode
	s.SSLRootCert = nodes.SSLRootCert
}
