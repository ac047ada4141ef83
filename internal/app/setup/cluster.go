package setup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
)

// Cluster holds the settings that all nodes share. Its JSON is stored in join bundles and next to
// the CA key, so fields may be added but never renamed or removed.
type Cluster struct {
	Name  string `json:"name"`
	Nodes []Node `json:"nodes"`
	Store Store  `json:"store"`
	// Clients lists the networks that applications connect from, in pg_hba.conf syntax.
	Clients []string `json:"clients"`
	// Former lists the nodes that have left the embedded etcd or have not joined it yet.
	Former []Node `json:"former,omitempty"`
	// Witnesses and Zones refer to current and former nodes by name.
	Witnesses []string          `json:"witnesses,omitempty"`
	Zones     map[string]string `json:"zones,omitempty"`
	Inherited Inherited         `json:"inherited,omitzero"`
}

// Inherited holds the settings of a converted server that replace the defaults of every node.
type Inherited struct {
	ListenOnAll bool   `json:"listen_on_all,omitempty"`
	SocketDir   string `json:"socket_dir,omitempty"`
	// Wildcard is 0.0.0.0 or :: if the server listens on all addresses of only one family.
	Wildcard string `json:"wildcard,omitempty"`
	// VerifyCA is true if the server's own certificate does not name the node's address.
	VerifyCA bool `json:"verify_ca,omitempty"`
}

// Node is a node's name and the address at which other nodes and clients reach it.
type Node struct {
	Name    string `json:"name"`
	Address string `json:"address"`
}

// Store describes the store that holds the cluster's records.
type Store struct {
	Type      string   `json:"type"`
	Endpoints []string `json:"endpoints,omitempty"`
	Chroot    string   `json:"chroot,omitempty"`   // ZooKeeper only
	Bucket    string   `json:"bucket,omitempty"`   // S3 only
	Table     string   `json:"table,omitempty"`    // DynamoDB only
	Username  string   `json:"username,omitempty"` // the password is in a file on each node
	// Members lists the nodes that run the embedded etcd.
	Members []string `json:"members,omitempty"`
}

// These are the ports of the embedded etcd.
const (
	clientPort = "2379"
	peerPort   = "2380"
)

// ParseNodes parses a list such as "n1=10.0.0.11,n2=10.0.0.12".
func ParseNodes(text string) (nodes []Node, err error) {
	for item := range strings.SplitSeq(text, ",") {
		if nodes, err = appendNode(nodes, item); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// appendNode parses NAME=ADDRESS, and appends the node unless it conflicts with the others.
func appendNode(nodes []Node, item string) ([]Node, error) {
	name, address, _ := strings.Cut(item, "=")
	node := Node{strings.TrimSpace(name), strings.TrimSpace(address)}
	if err := node.check(); err != nil {
		return nil, err
	}
	for _, other := range nodes {
		if other.Name == node.Name || other.Address == node.Address {
			return nil, fmt.Errorf("nodes %s=%s and %s=%s conflict: each node needs a unique name and address", other.Name, other.Address, node.Name, node.Address)
		}
		if other.loopback() != node.loopback() {
			return nil, fmt.Errorf("nodes %s=%s and %s=%s cannot reach each other, because only one of them has a loopback address; specify addresses that all hosts can reach",
				other.Name, other.Address, node.Name, node.Address)
		}
	}
	return append(nodes, node), nil
}

func (n Node) loopback() bool {
	return strings.EqualFold(n.Address, "localhost") || net.ParseIP(n.Address).IsLoopback()
}

// mayBeHostName rejects a port, a URL, a pattern, and digits and dots that are no valid IP address.
func mayBeHostName(address string) bool {
	numericOrEmpty := strings.Trim(address, "0123456789.") == ""
	return !numericOrEmpty && !strings.ContainsAny(address, ":/ \t'\"\\*")
}

func (n Node) check() error {
	if err := record.ValidName("node", n.Name); err != nil {
		return fmt.Errorf("%w; specify nodes as n1=10.0.0.11,n2=10.0.0.12", err)
	}
	ip, err := netip.ParseAddr(n.Address)
	switch {
	case err == nil && (ip.IsUnspecified() || ip.IsMulticast()):
		return fmt.Errorf("node %s: %s is a wildcard or multicast address; specify the node's own address", n.Name, n.Address)
	case err != nil && !mayBeHostName(n.Address):
		return fmt.Errorf("node %s: %q is not an IP address or host name; use the form %[1]s=10.0.0.11, without a port", n.Name, n.Address)
	}
	return nil
}

// ParseStore parses a store specification: "embedded", "consul", or a URL such as
// http://10.0.0.1:2379.
func ParseStore(text string) (Store, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	list := strings.NewReplacer(" ", "", "/,", ",").Replace(rest)
	hosts, path, _ := strings.Cut(strings.ReplaceAll(list, ","+scheme+"://", ","), "/") // The scheme may be repeated.
	switch {
	case text == config.StoreEmbedded || text == config.StoreConsul:
		return Store{Type: text}, nil
	case slices.Contains(strings.Split(hosts, ","), "") || strings.Contains(rest, "@"):
	case (scheme == "http" || scheme == "https") && path == "":
		store := Store{Type: config.StoreEtcd}
		for host := range strings.SplitSeq(hosts, ",") {
			store.Endpoints = append(store.Endpoints, scheme+"://"+host)
		}
		return store, nil
	case scheme == config.StoreZooKeeper:
		store := Store{Type: scheme, Endpoints: strings.Split(hosts, ",")}
		if path != "" {
			store.Chroot = "/" + path
		}
		return store, nil
	case scheme == config.StoreS3 && path == "":
		return Store{Type: scheme, Bucket: hosts}, nil
	case scheme == config.StoreDynamoDB && path == "":
		return Store{Type: scheme, Table: hosts}, nil
	}
	return Store{}, fmt.Errorf("invalid store %q: use embedded, https://HOST:2379 or http://HOST:2379 (etcd), zookeeper://HOST:2181/CHROOT, "+
		"consul (the local Consul agent), s3://BUCKET or dynamodb://TABLE; separate multiple hosts with commas", redact(text))
}

// redact removes the user name and password from a URL.
func redact(text string) string {
	if at := strings.LastIndexByte(text, '@'); at >= 0 {
		return "..." + text[at:]
	}
	return text
}

// Check returns the error that New would return for the cluster.
func (c *Cluster) Check(first Node) error { return new(*c).complete(first) }

// complete validates the cluster and chooses the members of an embedded etcd: the first node and
// as many others as possible.
func (c *Cluster) complete(first Node) error {
	if err := record.ValidName("cluster", c.Name); err != nil {
		return err
	}
	for _, network := range c.Clients {
		if _, err := netip.ParsePrefix(network); err != nil && network != sameNetwork {
			return fmt.Errorf("invalid network %q; use CIDR notation, such as 10.0.0.0/24", network)
		}
	}
	if len(c.Clients) == 0 {
		c.Clients = []string{sameNetwork}
	}
	if c.Store.Type != config.StoreEmbedded {
		return nil
	}
	if len(c.Nodes) == 2 {
		return errors.New("the embedded etcd needs three or five nodes, because with two it cannot survive the loss of either; " +
			"add a small third host with --witness NAME=ADDRESS, add a database server, or use an external store")
	}
	members := slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n == first })
	members = slices.Insert(members, 0, first)
	for _, node := range members[:min(3, len(members))] {
		if net.ParseIP(node.Address) == nil {
			return fmt.Errorf("node %s: the embedded etcd needs an IP address to listen on, but %s is a host name; specify the IP address", node.Name, node.Address)
		}
	}
	c.spreadOverZones(members)
	for _, node := range members {
		c.enroll(node)
	}
	return nil
}

// sameNetwork is the pg_hba.conf keyword for the subnets that the server is connected to.
const sameNetwork = "samenet"

func serverURL(host, port string) string {
	return (&url.URL{Scheme: "https", Host: net.JoinHostPort(host, port)}).String()
}

// Find returns the node with the given name.
func (c *Cluster) Find(name string) (Node, error) {
	var names []string
	for _, node := range c.Nodes {
		if node.Name == name {
			return node, nil
		}
		names = append(names, node.Name)
	}
	return Node{}, fmt.Errorf("cluster %s has no node %q; its nodes are %s", c.Name, name, strings.Join(names, ", "))
}

// Self returns the node that creates the cluster: the first whose address belongs to this host.
func (c *Cluster) Self() (Node, error) {
	var all []string
	for _, node := range c.Nodes {
		switch {
		case !isLocal(node.Address):
			all = append(all, node.Address)
		case c.IsWitness(node.Name):
			return Node{}, fmt.Errorf("this host is the witness %s, which cannot create a cluster; run init on a database server, such as %s, and then pghad join here", node.Name, c.Nodes[0].Name)
		default:
			return node, nil
		}
	}
	return Node{}, fmt.Errorf("this host has none of the addresses %s; run init on one of the nodes", strings.Join(all, ", "))
}

// isLocal reports whether address belongs to this host, by trying to listen on it.
func isLocal(address string) bool {
	listener, err := net.Listen("tcp", net.JoinHostPort(address, "0"))
	if err != nil {
		return false
	}
	_ = listener.Close()
	return true
}

// Add adds a node, or changes the address of an existing node. If possible, the node also becomes a
// member of the embedded etcd.
func (c *Cluster) Add(node Node) error {
	if err := node.check(); err != nil {
		return err
	}
	at := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.Name == node.Name })
	for i, other := range c.Nodes {
		if i != at && other.Address == node.Address {
			return fmt.Errorf("address %s is already used by node %s", node.Address, other.Name)
		}
	}
	switch {
	case at < 0:
		c.Nodes = append(c.Nodes, node)
	case slices.Contains(c.Store.Members, node.Name) && net.ParseIP(node.Address) == nil:
		return fmt.Errorf("node %s: the embedded etcd needs an IP address to listen on, but %s is a host name; specify the IP address", node.Name, node.Address)
	default:
		c.Nodes[at] = node
	}
	c.enroll(node)
	return nil
}

// database returns the default name of the application database.
func (c *Cluster) database() string {
	name := strings.ReplaceAll(c.Name, "-", "_")
	if name == "" || reservedName(name) {
		return "app"
	}
	return name
}

// unreachableMembers returns the other members of the embedded etcd that do not accept connections.
// A new store starts only when all members are running.
func (c *Cluster) unreachableMembers(ctx context.Context, own string) []string {
	var unreachable []string
	for _, node := range c.Nodes {
		if node.Name == own || !slices.Contains(c.Store.Members, node.Name) {
			continue
		}
		conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(node.Address, peerPort))
		if err != nil {
			unreachable = append(unreachable, node.Name)
			continue
		}
		_ = conn.Close()
	}
	return unreachable
}
