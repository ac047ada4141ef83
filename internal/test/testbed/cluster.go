package testbed

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"go.yaml.in/yaml/v4"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/test/workload"
)

// clusterTimeout limits the wait for a node's processes to exit.
const clusterTimeout = 30 * time.Second

// TolerantTiming returns a timing for tests in which no lease or timeout is meant to expire. It
// tolerates processes that a busy host delays by seconds. Fast failover replaces a killed primary
// after about 4 s; see AwaitFastFailover.
func TolerantTiming() ha.Timing {
	return ha.Timing{
		TTL: 30 * time.Second, RenewEvery: 5 * time.Second, Margin: 5 * time.Second, Observe: 500 * time.Millisecond, Request: 5 * time.Second,
		RemovalDelay: 30 * time.Second, ElectionTimeout: 30 * time.Second, Silence: 3 * time.Second,
	}
}

// ClusterConfig configures a Cluster.
type ClusterConfig struct {
	// Binary is the path of the pghad executable.
	Binary string
	// Dir gets one subdirectory per node for its configuration, data and logs, and one for the
	// temporary files of all nodes. It must exist and be searchable by the PostgreSQL user.
	Dir string
	// Names lists the nodes. The first one bootstraps the cluster. The default is a, b and c.
	Names []string
	// Witnesses lists the nodes in Names that are witnesses. A witness keeps its WAL where another
	// node has its data directory.
	Witnesses []string
	// NoCommitModule sets postgres.protect_commits to false, for hosts that may have no compiler.
	NoCommitModule bool
	// Zones holds the nodes' zones by name.
	Zones map[string]string
	// Init creates the certificates and configuration files with `pghad init` and `pghad join`, so
	// that everything uses TLS. It requires Net and StoreEmbedded.
	Init bool
	// Store is the cluster's store. For StoreEmbedded, each node runs an etcd member, and
	// NewCluster fills in the store's endpoints and TLS configuration.
	Store *Store
	// BinDir is the PostgreSQL binary directory. The default is the newest installed version.
	BinDir string
	// Timing sets the timing section of each configuration file. If zero, the daemon's defaults
	// apply.
	Timing ha.Timing
	// Mode sets the replication mode in each configuration file. If empty, the daemon's default
	// applies.
	Mode string
	// Parameters holds PostgreSQL parameters for all nodes.
	Parameters map[string]string
	// LogLevel is the agents' log level. The default is info.
	LogLevel string
	// Env holds additional NAME=value variables for all agents and commands, which also inherit
	// AgentEnv.
	Env []string
	// EnvOf returns additional environment variables for one agent.
	EnvOf func(node string) []string
	// Follows, if set, makes this a standby cluster of the given cluster.
	Follows *Cluster
	// Net, if set, gives each node its own host, named after the node and using the standard ports
	// of PostgreSQL and pghad. Otherwise all nodes use free ports on loopback.
	Net *Net
	// Untrusted omits trusted_network, which a cluster on a Net otherwise gets because its store and
	// API have no TLS. Only a released binary creates such a cluster.
	Untrusted bool
	// OwnAddresses gives each node its own loopback address for PostgreSQL and the standard API port. It
	// requires a nil Net.
	OwnAddresses bool
	// Service runs each PostgreSQL server through Debian's service tools (postgresql-common), with
	// its configuration outside the data directory. The first node takes over a server that those
	// tools created.
	Service bool
	// TLS makes replication connections require TLS with fully verified certificates.
	TLS bool
}

// Cluster is a cluster of real nodes on the local machine, each consisting of an agent (`pghad
// run`) and a PostgreSQL server. Its methods inject faults and are safe for concurrent use.
//
// A program that uses a Cluster should use RunTests or an internal/reaper. Otherwise the processes of a
// killed node are reparented to PID 1, which may take seconds to reap them.
type Cluster struct {
	cfg         ClusterConfig
	account     Account
	nodes       []*clusterNode
	password    string // client role password
	replication string // replication role password
	api         string // API password, used when the API is not on loopback
	// files holds the certificate files of the embedded store. It is nil on loopback, where TLS is
	// not used.
	files *Certificate
	// servers is the certificate for replication connections. It is created on first use.
	servers *Certificate
	keys    record.Keys

	mu     sync.Mutex  // guards client
	client dcs.Store   // store client for observers; created on first use
	role   atomic.Bool // whether the client role has been created
}

// clusterNode is one node of a Cluster.
type clusterNode struct {
	name     string
	dir      string
	host     *Host
	loopback string // see ClusterConfig.OwnAddresses
	port     int    // PostgreSQL port
	api      int    // agent API port
	witness  bool
	// Client and peer ports of the node's embedded etcd member.
	client, peer int

	mu         sync.Mutex // guards the following fields; held while starting and killing
	binary     string     // pghad executable for this node
	process    *process
	fifoWriter *os.File // write end of the FIFO that blocks a hung agent, or nil
}

func (n *clusterNode) address() string    { return cmp.Or(n.loopback, n.host.Address()) }
func (n *clusterNode) at(port int) string { return net.JoinHostPort(n.address(), strconv.Itoa(port)) }
func (n *clusterNode) config() string     { return filepath.Join(n.dir, "pghad.yaml") }
func (n *clusterNode) data() string       { return filepath.Join(n.dir, "data") }
func (n *clusterNode) state() string      { return filepath.Join(n.dir, "state") }
func (n *clusterNode) socket() string     { return filepath.Join(n.dir, "run") }
func (n *clusterNode) log() string        { return filepath.Join(n.dir, "pghad.log") }
func (n *clusterNode) server() string     { return filepath.Join(n.dir, "postgres.log") }

const (
	clusterName     = "demo"
	clientRole      = "client"
	replicationRole = "replicator"
	agentUser       = "agents"
)

// NewCluster creates the directories and configuration files of a cluster without starting it.
func NewCluster(cfg ClusterConfig) (*Cluster, error) {
	if len(cfg.Names) == 0 {
		cfg.Names = []string{"a", "b", "c"}
	}
	if cfg.LogLevel == "" {
		cfg.LogLevel = "info"
	}
	if cfg.BinDir == "" {
		dir, err := PostgresBinDir()
		if err != nil {
			return nil, err
		}
		cfg.BinDir = dir
	}
	account, err := ServerAccount()
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, account: account, password: rand.Text(), replication: rand.Text(), api: rand.Text()}
	if followed := cfg.Follows; followed != nil { // a standby cluster has the roles of its source
		c.password, c.replication = followed.password, followed.replication
	}
	if err := account.MakeDir(c.tempDir()); err != nil {
		return nil, err
	}
	for _, name := range cfg.Names {
		host, err := cfg.Net.HostOf(name)
		if err != nil {
			return nil, err
		}
		ports, err := host.ports(postgresPort, agentPort, etcdClientPort, etcdPeerPort)
		if err != nil {
			return nil, err
		}
		var loopback string
		if cfg.OwnAddresses { // The port is reserved, so no other cluster has this address.
			loopback, ports[1] = fmt.Sprintf("127.%d.%d.1", ports[1]>>8, ports[1]&0xff), agentPort
		}
		c.nodes = append(c.nodes, &clusterNode{
			name: name, dir: filepath.Join(cfg.Dir, name), host: host, port: ports[0], api: ports[1], client: ports[2], peer: ports[3],
			loopback: loopback, binary: cfg.Binary, witness: slices.Contains(cfg.Witnesses, name),
		})
	}
	if c.keys, err = record.NewKeys("service", clusterName); err != nil {
		return nil, err
	}
	if cfg.Init {
		if err := c.initNodes(); err != nil {
			return nil, err
		}
		return c, nil
	}
	if err := c.embedStore(); err != nil {
		return nil, err
	}
	for i, node := range c.nodes {
		if err := c.prepare(node, i == 0); err != nil {
			return nil, fmt.Errorf("prepare node %s: %w", node.name, err)
		}
	}
	return c, nil
}

// prepare creates a node's directory and configuration file.
func (c *Cluster) prepare(node *clusterNode, first bool) error {
	if err := c.account.MakeDir(node.dir); err != nil {
		return err
	}
	if err := c.account.MakeDir(node.socket()); err != nil {
		return err
	}
	settings := c.settings(node, first)
	if c.cfg.Service {
		if err := c.byService(node, first, settings); err != nil {
			return err
		}
	}
	if c.cfg.TLS {
		if err := c.withTLS(settings); err != nil {
			return err
		}
	}
	text, err := yaml.Dump(settings)
	if err != nil {
		return err
	}
	return os.WriteFile(node.config(), text, 0o600)
}

// settings returns a node's configuration.
func (c *Cluster) settings(node *clusterNode, first bool) map[string]any {
	settings := map[string]any{
		"cluster":   clusterName,
		"node":      node.name,
		"bootstrap": first,
		"dcs":       c.store(node),
		"postgres": map[string]any{
			"bin_dir":    c.cfg.BinDir,
			"data_dir":   node.data(),
			"state_dir":  node.state(),
			"socket_dir": node.socket(),
			"listen":     node.address(),
			"port":       node.port,
			"log":        node.server(),
			"replication": map[string]any{
				"user":     replicationRole,
				"password": c.replication,
			},
			"parameters": c.cfg.Parameters,
			"hba":        []string{clientRule(node)},
		},
		"api": c.apiSection(node),
		"log": map[string]any{"level": c.cfg.LogLevel},
	}
	if node.witness {
		for _, key := range []string{"bin_dir", "data_dir", "socket_dir", "log"} {
			delete(section(settings, "postgres"), key)
		}
		settings["witness"] = map[string]any{"enabled": true, "dir": node.data()}
	}
	if len(c.cfg.Names) == 1 {
		settings["single_node"] = true
	}
	if c.cfg.Net != nil && !c.cfg.Untrusted {
		settings["trusted_network"] = true
	}
	if c.cfg.NoCommitModule {
		section(settings, "postgres")["protect_commits"] = false
	}
	if zone := c.cfg.Zones[node.name]; zone != "" {
		settings["zone"] = zone
	}
	if c.cfg.Mode != "" {
		settings["mode"] = c.cfg.Mode
	}
	if c.cfg.Follows != nil {
		if !node.witness {
			settings["bootstrap_from"] = "standby"
		}
		settings["standby_cluster"] = map[string]any{"hosts": c.cfg.Follows.Addresses()}
	}
	if t := c.cfg.Timing.Defaults(); c.cfg.Timing != (ha.Timing{}) {
		timing := map[string]string{
			"ttl": t.TTL.String(), "renew": t.RenewEvery.String(), "margin": t.Margin.String(), "observe": t.Observe.String(),
			"request": t.Request.String(), "removal_delay": t.RemovalDelay.String(), "election_timeout": t.ElectionTimeout.String(),
		}
		if c.cfg.Timing.Silence != 0 { // older releases reject this key
			timing["silence"] = max(t.Silence, 0).String()
		}
		settings["timing"] = timing
	}
	return settings
}

// clientRule returns the line of pg_hba.conf that admits the client role.
func clientRule(node *clusterNode) string {
	return "host all " + clientRole + " " + node.host.Subnet() + " scram-sha-256"
}

// apiSection returns the api section of a node's configuration. pghad requires a password if other
// hosts can reach the API.
func (c *Cluster) apiSection(node *clusterNode) map[string]any {
	section := map[string]any{"listen": node.at(node.api)}
	if node.host != nil {
		section["username"] = agentUser
		section["password"] = c.api
	}
	return section
}

// embedStore fills in the endpoints of an embedded store. If the members are not on loopback, it
// also creates the certificate that pghad then requires.
func (c *Cluster) embedStore() error {
	if c.cfg.Store.Kind != StoreEmbedded {
		return nil
	}
	if c.cfg.Net != nil {
		var addresses []netip.Addr
		for _, node := range c.nodes {
			addresses = append(addresses, node.host.Addr)
		}
		files, err := NewCertificate(c.cfg.Dir, addresses...)
		if err != nil {
			return err
		}
		c.files = &files
		if c.cfg.Store.TLS, err = files.Config(); err != nil {
			return err
		}
	}
	for _, node := range c.nodes {
		c.cfg.Store.Endpoints = append(c.cfg.Store.Endpoints, c.memberURL(node, node.client))
	}
	return nil
}

// memberURL returns the URL for a port of an embedded etcd member.
func (c *Cluster) memberURL(node *clusterNode, port int) string {
	if c.files == nil {
		return node.host.url(port)
	}
	return "https://" + node.host.at(port)
}

// store returns the dcs section of a node's configuration.
func (c *Cluster) store(node *clusterNode) map[string]any {
	if object := c.cfg.Store.object; object != nil {
		return object.section(c.cfg.Store.Kind)
	}
	section := map[string]any{"type": c.cfg.Store.Kind, "endpoints": c.cfg.Store.Endpoints}
	if c.cfg.Store.Kind != StoreEmbedded {
		return section
	}
	members := map[string]any{}
	for _, n := range c.nodes {
		members[n.name] = c.memberURL(n, n.peer)
	}
	section["embedded"] = map[string]any{
		"listen":   c.memberURL(node, node.client),
		"members":  members,
		"data_dir": filepath.Join(node.dir, "etcd"),
	}
	if c.files != nil {
		section["tls"] = map[string]any{
			"ca_file": c.files.CA, "cert_file": c.files.Cert, "key_file": c.files.Key,
		}
	}
	return section
}

// Names returns the node names.
func (c *Cluster) Names() []string { return slices.Clone(c.cfg.Names) }

// Name returns the cluster name.
func (c *Cluster) Name() string { return clusterName }

// databaseNodes returns the nodes that are not witnesses.
func (c *Cluster) databaseNodes() []*clusterNode {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *clusterNode) bool { return n.witness })
}

// Servers returns the names of the nodes that are not witnesses.
func (c *Cluster) Servers() (names []string) {
	for _, node := range c.databaseNodes() {
		names = append(names, node.name)
	}
	return names
}

// Addresses returns the host:port of every PostgreSQL server.
func (c *Cluster) Addresses() (addresses []string) {
	for _, node := range c.databaseNodes() {
		addresses = append(addresses, node.at(node.port))
	}
	return addresses
}

// ConfigFile returns the path of a node's configuration file.
func (c *Cluster) ConfigFile(name string) (string, error) {
	node, err := c.node(name)
	if err != nil {
		return "", err
	}
	return node.config(), nil
}

// DialAt connects to an address from the named node's host. If name is not a node, it connects from
// this process's network.
func (c *Cluster) DialAt(ctx context.Context, name, address string) (net.Conn, error) {
	var host *Host
	if node, err := c.node(name); err == nil {
		host = node.host
	}
	return host.Dial(ctx, address)
}

// Target returns the connection details for clients, without the witnesses. They work once
// AwaitReady has returned.
func (c *Cluster) Target() workload.Target {
	target := workload.Target{User: clientRole, Password: c.password, Database: "postgres"}
	for _, node := range c.databaseNodes() {
		target.Nodes = append(target.Nodes, workload.Node{Name: node.name, Host: node.address(), Port: node.port})
	}
	return target
}

// APIPorts returns the port of each node's REST API.
func (c *Cluster) APIPorts() map[string]int {
	ports := map[string]int{}
	for _, node := range c.nodes {
		ports[node.name] = node.api
	}
	return ports
}

// AgentURL returns the URL of a node's REST API, or "" if there is no such node.
func (c *Cluster) AgentURL(name string) string {
	node, err := c.node(name)
	if err != nil {
		return ""
	} else if c.cfg.Init {
		return "https://" + node.at(node.api)
	}
	return "http://" + node.at(node.api)
}

func (c *Cluster) node(name string) (*clusterNode, error) {
	at := slices.IndexFunc(c.nodes, func(n *clusterNode) bool { return n.name == name })
	if at < 0 {
		return nil, fmt.Errorf("the cluster has no node %q", name)
	}
	return c.nodes[at], nil
}

// Start starts every node that is not running.
func (c *Cluster) Start() error {
	for _, node := range c.nodes {
		if err := c.StartNode(node.name); err != nil {
			return err
		}
	}
	return nil
}

// StartNode starts a node's agent, which then starts PostgreSQL or adopts a server left behind by
// KillAgent. It does nothing if the agent is already running.
func (c *Cluster) StartNode(name string) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	if node.runs() {
		return nil
	}
	log, err := os.OpenFile(node.log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("open the log of node %s: %w", name, err)
	}
	defer func() { _ = log.Close() }()                           // the child has its own descriptor
	cmd := exec.Command(node.binary, "run", "-c", node.config()) //nolint:gosec // the caller's program
	cmd.Env = c.environment()
	cmd.Dir = "/"
	if c.cfg.EnvOf != nil {
		cmd.Env = append(cmd.Env, c.cfg.EnvOf(name)...)
	}
	cmd.Stdout, cmd.Stderr = log, log
	// If this process dies, SIGTERM lets the agent stop its server, which SIGKILL would not.
	if node.process, err = launchOn(node.host, cmd, syscall.SIGTERM); err != nil {
		return fmt.Errorf("node %s: %w", name, err)
	}
	return nil
}

// Install sets the pghad executable that a node uses from its next start.
func (c *Cluster) Install(name, binary string) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	node.binary = binary
	return nil
}

// environment returns the environment of the cluster's agents and commands.
func (c *Cluster) environment() []string {
	return slices.Concat(AgentEnv(), []string{"TMPDIR=" + c.tempDir()}, c.cfg.Env)
}

// tempDir returns the directory for the temporary files of agents and commands. A killed process
// cannot remove its files, so they must be removed with the cluster's. The directory belongs to no
// node, because a fault may fill a node's disk.
func (c *Cluster) tempDir() string { return filepath.Join(c.cfg.Dir, "tmp") }

// AgentEnv returns this process's environment without the variables that would override a
// configuration file.
func AgentEnv() []string {
	return slices.DeleteFunc(serverEnv(), func(v string) bool { return strings.HasPrefix(v, "PGHAD_") })
}

// runs reports whether the agent is running. The caller must hold mu.
func (n *clusterNode) runs() bool {
	if n.process == nil {
		return false
	}
	select {
	case <-n.process.done:
		return false
	default:
		return true
	}
}

// AgentRuns reports whether a node's agent is running.
func (c *Cluster) AgentRuns(name string) bool {
	node, err := c.node(name)
	if err != nil {
		return false
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	return node.runs()
}

// Agent returns the PID of a node's agent.
func (c *Cluster) Agent(name string) (int, error) {
	node, err := c.node(name)
	if err != nil {
		return 0, err
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	if !node.runs() {
		return 0, fmt.Errorf("the agent of node %s is not running", name)
	}
	return node.process.cmd.Process.Pid, nil
}

// AgentDone returns a channel that is closed when the node's most recently started agent exits. It
// returns nil if the agent was never started.
func (c *Cluster) AgentDone(name string) <-chan struct{} {
	node, err := c.node(name)
	if err != nil {
		return nil
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	if node.process == nil {
		return nil
	}
	return node.process.done
}

// KillNode kills a node's agent, its PostgreSQL server and all their children, as a power failure
// would. It returns when all of them have exited.
func (c *Cluster) KillNode(name string) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	node.mu.Lock()
	defer node.mu.Unlock()
	if err := node.kill(ctx); err != nil {
		return fmt.Errorf("kill node %s: %w", name, err)
	}
	return nil
}

// kill kills all processes of the node. It suspends them first, so that neither the agent nor the
// guard can react to the death of another process.
func (n *clusterNode) kill(ctx context.Context) error {
	var victims []proc
	if n.runs() {
		agent := n.process.cmd.Process.Pid
		if err := n.process.signal(syscall.SIGSTOP); err != nil {
			return err
		}
		if err := freezeAll(func() []proc { return descendants(agent) }); err != nil {
			return err
		}
		victims = descendants(agent)
		if err := errors.Join(signalAll(victims, syscall.SIGKILL), n.process.kill()); err != nil {
			return err
		}
	}
	if err := n.closeFIFO(); err != nil {
		return err
	}
	victims = append(victims, serverProcesses(n.data())...)
	for len(victims) > 0 {
		if err := killAndWait(ctx, victims); err != nil {
			return err
		}
		victims = processesIn(n.dir) // processes forked in the meantime
	}
	return nil
}

// KillAgent kills a node's agent with SIGKILL and leaves PostgreSQL running. The orphaned
// postmaster is reparented to this process if it runs an internal/reaper, and otherwise to PID 1.
// That does not change when a restarted agent adopts the server.
func (c *Cluster) KillAgent(name string) error {
	return c.onAgent(name, func(n *clusterNode) error { return n.process.kill() })
}

// onAgent calls the given function with the node locked. It fails if the agent is not running.
func (c *Cluster) onAgent(name string, do func(*clusterNode) error) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	node.mu.Lock()
	defer node.mu.Unlock()
	if !node.runs() {
		return fmt.Errorf("the agent of node %s is not running", name)
	}
	return do(node)
}

// FreezeAgent suspends only the node's agent with SIGSTOP.
func (c *Cluster) FreezeAgent(name string) error { return c.signalAgent(name, syscall.SIGSTOP) }

// ThawAgent resumes a frozen agent.
func (c *Cluster) ThawAgent(name string) error { return c.signalAgent(name, syscall.SIGCONT) }

func (c *Cluster) signalAgent(name string, sig syscall.Signal) error {
	return c.onAgent(name, func(n *clusterNode) error { return n.process.signal(sig) })
}

// FreezeNode suspends all processes of a node: the agent, the guard and PostgreSQL. The host's
// clocks keep running.
func (c *Cluster) FreezeNode(name string) error {
	if err := c.FreezeAgent(name); err != nil {
		return err
	}
	node, err := c.node(name)
	if err != nil {
		return err
	}
	if err := freezeAll(node.processes); err != nil {
		return fmt.Errorf("freeze node %s: %w", name, err)
	}
	return nil
}

// ThawNode resumes a frozen node in the worst-case order: the server first, then the guard, then
// the agent.
func (c *Cluster) ThawNode(name string) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	frozen := node.processes()
	slices.Reverse(frozen) // children before their parents
	if err := signalAll(frozen, syscall.SIGCONT); err != nil {
		return fmt.Errorf("thaw node %s: %w", name, err)
	}
	if !c.AgentRuns(name) {
		return nil
	}
	return c.ThawAgent(name)
}

// processes returns all processes of the node except its agent.
func (n *clusterNode) processes() []proc {
	n.mu.Lock()
	defer n.mu.Unlock()
	var found []proc
	if n.runs() {
		found = descendants(n.process.cmd.Process.Pid)
	}
	for _, others := range [][]proc{serverProcesses(n.data()), processesIn(n.dir)} {
		for _, other := range others {
			if !slices.Contains(found, other) && (n.process == nil || other.pid != n.process.cmd.Process.Pid) {
				found = append(found, other)
			}
		}
	}
	return found
}

// ReplaceNode simulates replacing a lost host. Only the node's name, address and configuration
// remain. The node is not started.
func (c *Cluster) ReplaceNode(name string) error {
	if err := c.KillNode(name); err != nil {
		return err
	}
	return c.LoseDisk(name, true)
}

// KillPostmaster kills only the node's postmaster with SIGKILL. The backends exit when they notice.
func (c *Cluster) KillPostmaster(name string) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	postmaster, err := node.postmaster()
	if err != nil {
		return err
	}
	if err := signalAll([]proc{postmaster}, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill the postmaster of node %s: %w", name, err)
	}
	return nil
}

// Postmaster returns the PID of a node's postmaster, regardless of its parent process.
func (c *Cluster) Postmaster(name string) (int, error) {
	node, err := c.node(name)
	if err != nil {
		return 0, err
	}
	postmaster, err := node.postmaster()
	return postmaster.pid, err
}

func (n *clusterNode) postmaster() (proc, error) {
	found := serverProcesses(n.data())
	if len(found) == 0 {
		return proc{}, fmt.Errorf("node %s has no running postmaster", n.name)
	}
	return found[0], nil
}

// Stop shuts down all agents, which stop their servers, and kills whatever remains when ctx is
// done. It returns an error if an agent had to be killed or a process survived.
func (c *Cluster) Stop(ctx context.Context) error {
	errs := make([]error, len(c.nodes))
	var stops sync.WaitGroup
	for i, node := range c.nodes {
		stops.Go(func() {
			node.mu.Lock()
			defer node.mu.Unlock()
			if node.runs() {
				errs[i] = node.process.stop(ctx)
			}
		})
	}
	stops.Wait()
	return errors.Join(errors.Join(errs...), c.Kill())
}

// Kill kills every node and waits until all processes have exited.
func (c *Cluster) Kill() error {
	var errs []error
	for _, node := range c.nodes {
		errs = append(errs, c.KillNode(node.name))
	}
	errs = append(errs, c.leftovers(), c.CloseClient())
	return errors.Join(errs...)
}

// leftovers returns an error if any process of the cluster is still running.
func (c *Cluster) leftovers() error {
	for _, node := range c.nodes {
		if left := processesIn(node.dir); len(left) > 0 {
			return fmt.Errorf("node %s still has process %d: %s", node.name, left[0].pid, left[0].commandLine())
		}
	}
	return nil
}

// LogTail returns the last lines of a node's agent log and PostgreSQL log.
func (c *Cluster) LogTail(name string) string {
	node, err := c.node(name)
	if err != nil {
		return err.Error()
	}
	text := "agent of " + name + ":\n" + Tail(node.log())
	if _, err := os.Stat(node.server()); err == nil {
		text += "PostgreSQL of " + name + ":\n" + Tail(node.server())
	}
	return text
}

// ClientRoleSQL returns SQL that creates a role with the privileges that package workload needs.
func ClientRoleSQL(role, password string) string {
	return fmt.Sprintf(`CREATE ROLE %[1]s LOGIN PASSWORD '%[2]s' IN ROLE pg_monitor; GRANT CREATE ON SCHEMA public TO %[1]s; GRANT CREATE ON DATABASE postgres TO %[1]s`, role, password)
}

// EndSessions terminates all client sessions on a node with pg_terminate_backend.
func (c *Cluster) EndSessions(ctx context.Context, name string) error {
	node, err := c.node(name)
	if err != nil {
		return err
	}
	_, err = c.superuser(ctx, node, fmt.Sprintf(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '%s'`, clientRole))
	if err != nil {
		return fmt.Errorf("terminate client sessions on %s: %w", name, err)
	}
	return nil
}

// Query runs SQL as the superuser over a node's Unix socket and returns the first column of the
// result.
func (c *Cluster) Query(ctx context.Context, name, sql string) ([]string, error) {
	node, err := c.node(name)
	if err != nil {
		return nil, err
	}
	column, err := c.superuser(ctx, node, sql)
	if err != nil {
		return nil, fmt.Errorf("query %s: %w", name, err)
	}
	return column, nil
}

// superuser is like Query, but takes the node itself.
func (c *Cluster) superuser(ctx context.Context, node *clusterNode, sql string) ([]string, error) {
	return QuerySocket(ctx, node.socket(), node.port, sql)
}

// Try runs statements on a node in order and returns the errors of those that the server rejected.
func (c *Cluster) Try(ctx context.Context, name string, statements []string) (refused []error, err error) {
	node, err := c.node(name)
	if err != nil {
		return nil, err
	}
	conn, err := dialSocket(ctx, node.socket(), node.port, "postgres")
	if err != nil {
		return nil, fmt.Errorf("query %s: %w", name, err)
	}
	defer func() { _ = conn.Close(ctx) }() // cleanup
	for _, sql := range statements {
		_, err := conn.Exec(ctx, sql).ReadAll()
		if _, ok := errors.AsType[*pgconn.PgError](err); err != nil && !ok {
			return refused, fmt.Errorf("query %s: %w", name, err)
		}
		if err != nil {
			refused = append(refused, fmt.Errorf("%s: %w", sql, err))
		}
	}
	return refused, nil
}

// QuerySocket runs SQL as user postgres, without a password, on the server whose socket is in dir.
// It returns the first column of the result.
func QuerySocket(ctx context.Context, dir string, port int, sql string) ([]string, error) {
	return QuerySocketDatabase(ctx, dir, port, "postgres", sql)
}

// QuerySocketDatabase is like QuerySocket, but connects to the given database.
func QuerySocketDatabase(ctx context.Context, dir string, port int, database, sql string) ([]string, error) {
	conn, err := dialSocket(ctx, dir, port, database)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }() // cleanup
	return firstColumn(ctx, conn, sql)
}

// dialSocket connects as the superuser to the server whose socket is in dir.
func dialSocket(ctx context.Context, dir string, port int, database string) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig("sslmode=disable connect_timeout=10")
	if err != nil {
		return nil, err
	}
	config.Host, config.Port, config.Fallbacks = dir, uint16(port), nil //nolint:gosec // a port number fits
	config.User, config.Database = "postgres", database
	config.RuntimeParams = maps.Clone(plainSession)
	return pgconn.ConnectConfig(ctx, config)
}

// plainSession holds session settings that make queries work regardless of the parameters that a
// test has set for the server, databases or roles.
var plainSession = map[string]string{ //nolint:gosec // no passwords
	"client_encoding": "UTF8", "client_min_messages": "warning", "commit_delay": "0", "default_transaction_deferrable": "off",
	"default_transaction_isolation": "read committed", "default_transaction_read_only": "off", "geqo": "off", "hash_mem_multiplier": "1",
	"idle_in_transaction_session_timeout": "0", "jit": "off", "local_preload_libraries": "", "lock_timeout": "0", "password_encryption": "scram-sha-256",
	"search_path": "public", "session_preload_libraries": "", "statement_timeout": "0", "work_mem": "4MB",
}

// firstColumn runs SQL and returns the first column of the result.
func firstColumn(ctx context.Context, conn *pgconn.PgConn, sql string) ([]string, error) {
	results, err := conn.Exec(ctx, sql).ReadAll()
	if err != nil {
		return nil, err
	}
	var column []string
	for _, result := range results {
		for _, row := range result.Rows {
			column = append(column, string(row[0]))
		}
	}
	return column, nil
}

// PlantWriter creates a deliberate split brain: it starts a Twin of the primary, named "twin", and
// a client that writes to it. It returns once the twin has acknowledged a write. The caller must
// kill the twin.
func (c *Cluster) PlantWriter(ctx context.Context, primary string, clients *workload.PinnedWriters, ledger string) (*PostgresServer, error) {
	twin, err := c.Twin(ctx, primary)
	if err != nil {
		return nil, err
	}
	clients.Add(workload.Node{Name: "twin", Host: twin.Host(), Port: twin.Port()})
	return twin, Until(ctx, 100*time.Millisecond, "the twin to acknowledge a write", func(context.Context) error {
		_, entries, err := workload.ReadLedger(ledger)
		if err != nil {
			return FinalError{err}
		}
		if !slices.ContainsFunc(entries, func(e workload.Entry) bool { return e.Node == "twin" && e.Outcome == workload.Acknowledged }) {
			return errors.New("no write acknowledged yet")
		}
		return nil
	})
}

// Twin starts a writable copy of the primary outside the cluster, to simulate the split brain that
// pghad must prevent. The caller must kill the copy.
func (c *Cluster) Twin(ctx context.Context, primary string) (*PostgresServer, error) {
	node, err := c.node(primary)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(c.cfg.Dir, "twin")
	if err := os.Mkdir(dir, 0o755); err != nil { //nolint:gosec // must be searchable by the PostgreSQL user
		return nil, fmt.Errorf("create twin: %w", err)
	}
	twin, err := NewPostgres(PostgresConfig{BinDir: c.cfg.BinDir, Dir: dir, Parameters: map[string]string{
		"synchronous_standby_names": "", "primary_conninfo": "", "primary_slot_name": "", "restore_command": "",
		"archive_mode": "off", "cluster_name": "twin",
	}})
	if err != nil {
		return nil, fmt.Errorf("create twin: %w", err)
	}
	if err := twin.CopyFrom(ctx, node.address(), node.port, replicationRole, c.replication); err != nil {
		return nil, fmt.Errorf("create twin of %s: %w", primary, err)
	}
	if err := twin.Start(ctx); err != nil {
		return nil, fmt.Errorf("start twin of %s: %w", primary, err)
	}
	return twin, nil
}
