package convert

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/handover"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/certs"
)

// Request holds the arguments of a conversion.
type Request struct {
	Cluster            setup.Cluster
	Self               setup.Node
	ServerCA           string // in PEM format; optional
	ReplaceCertificate bool
}

// Plan describes the conversion of a running server.
type Plan struct {
	Request
	Existing setup.Existing
	// Log is the file that the server continues to log to, or "" for the default.
	Log string

	// These are the sections of the plan's text.
	noticed, lacking, other handover.Sentences

	server
	needs      setup.Needs
	reach      *reach            // nil if the server already listens on the node's address
	parameters map[string]string // postgres.parameters
	written    map[string]string // the parameters in the server's files and on its command line
	altered    []string          // see handover.Origin.Altered
	problems   []error
}

// String returns the plan for the operator, with the most important section first.
func (p *Plan) String() string {
	return p.noticed.Under("What clients, backups and monitoring will notice:") +
		p.lacking.Under("What the server will lack after a failover:") +
		p.other.Under("Other changes:")
}

func (p *Plan) refusef(format string, args ...any) {
	p.problems = append(p.problems, fmt.Errorf(format, args...))
}

func (p *Plan) set(key, value string) {
	if value != "" {
		p.Existing.Settings = append(p.Existing.Settings, config.Setting{Key: key, Value: value})
	}
}

func (p *Plan) setList(key string, list []string) {
	if len(list) > 0 {
		p.Existing.Settings = append(p.Existing.Settings, config.Setting{Key: key, List: list})
	}
}

func (p *Plan) number(name string) int {
	value, _ := strconv.Atoi(p.Settings[name]) // The server has formatted the value.
	return value
}

func (p *Plan) major() int { return p.number("server_version_num") / 10000 }

// inspect plans the conversion of the running server, and completes the journal without saving it. It
// changes nothing, and returns all obstacles at once.
func (c *Conversion) inspect(ctx context.Context, request Request) (_ *Plan, err error) {
	p := &Plan{Request: request, parameters: map[string]string{}}
	if c.DataDir, err = findServer(cmp.Or(c.Place.DataDir, c.DataDir)); err != nil {
		return nil, err
	}
	if err := c.login(handover.Superuser).Query(ctx, serverQuery, &p.server); err != nil {
		return nil, err
	}
	if c.Service, err = findService(ctx, c.Place, p.Cluster.Name, p.server); err != nil {
		return nil, err
	}
	if p.Standby {
		return nil, errors.New("this server is a standby; run the command on its primary")
	}
	var nodes []string
	for _, node := range p.Cluster.Nodes {
		nodes = append(nodes, node.Name)
	}
	c.StateDir = c.DataDir + ".pghad"
	c.Slots = handover.SlotsOf(nodes)
	// Once the nodes' files name a role, a repeated command must use the same one.
	if c.Role == "" || c.Phase == handover.Configuring {
		c.Role = p.chooseRole()
	}
	p.noticed.Addf("PostgreSQL %d in %s restarts once, which ends all sessions. It then runs under %s, as node %s.", p.major(), c.DataDir, handover.AgentUnit, p.Self.Name)
	p.noticed.Addf("Once a replica has joined, commits wait for a replica (synchronous_standby_names).")
	p.lacking.Addf("Clients and jobs that know only this host do not follow a failover; see %s/applications.md.", manual)
	p.other.Addf("pghad creates the roles %s and %s, with access rules for the other nodes. It uses the replication slots %s.",
		c.Role, certs.WitnessName, handover.ListOf(c.Slots))
	p.other.Addf("The node keeps its state in %s, and the socket of its guard in %[1]s/guard.", c.StateDir)
	p.set("postgres.replication.user", c.Role)
	if err := p.planListen(ctx); err != nil {
		return nil, err
	}
	p.planAddresses()
	p.planReplication(nodes)
	p.planCertificate()
	p.planLog(c.DataDir)
	p.checkFormerNode(c)
	// These steps are independent, and the operator should learn about all obstacles in one run.
	errAccess := p.planAccess()
	errParameters := p.planParameters()
	errFiles := p.planFiles(c)
	errNeeds := p.findNeeds(ctx, c)
	errUnits := p.planUnits(ctx, c)
	return p, errors.Join(append(p.problems, errAccess, errParameters, errFiles, errNeeds, errUnits)...)
}

// chooseRole returns a name that no client uses, because pghad sets the password of its replication
// role. The roles of an earlier cluster are used again.
func (p *Plan) chooseRole() string {
	if p.Passwords[certs.WitnessName] { // pghad never gives that role a password.
		p.refusef("pghad reserves the role name %s; rename or drop that role", certs.WitnessName)
	}
	for name := handover.RolePrefix; ; name += "_" {
		if _, taken := p.Passwords[name]; !taken || slices.Contains(p.Locked, name) {
			return name
		}
	}
}

// checkFormerNode verifies that a server that has left a cluster can start without the files of that
// cluster's node. They are renamed, and a failed conversion would restart the old service.
func (p *Plan) checkFormerNode(c *Conversion) {
	for _, name := range slices.Sorted(maps.Keys(p.Settings)) {
		if value := p.Settings[name]; strings.HasPrefix(value, c.Place.Dir()+"/") {
			p.refusef("%s names %s, which the conversion replaces; copy the file to another directory, change the setting, and reload", name, value)
		}
	}
}

// planListen keeps the addresses that the server listens on, and adds the node's address.
func (p *Plan) planListen(ctx context.Context) error {
	listen := handover.SplitList(p.Settings["listen_addresses"])
	p.Existing.Listen = listen
	wildcard := "0.0.0.0"
	if strings.Contains(p.Self.Address, ":") {
		wildcard = "::"
	}
	switch {
	case slices.Contains(listen, "*"), slices.Contains(listen, "0.0.0.0") && slices.Contains(listen, "::"):
		p.Cluster.Inherited.ListenOnAll = true
		return nil
	case slices.Contains(listen, wildcard):
		// With *, the rules for the other address family would take effect on the replicas.
		p.Cluster.Inherited.Wildcard = wildcard
		return nil
	case slices.Contains(listen, p.Self.Address):
		return nil
	}
	before, err := findReach(ctx, listen)
	if err != nil {
		return err
	}
	if !before.listensOn(ctx, p.Self.Address) {
		p.reach = before
	}
	p.Existing.Listen = append(p.Existing.Listen, p.Self.Address)
	p.noticed.Addf("listen_addresses also includes %s, for the other nodes.", p.Self.Address)
	return nil
}

// planAddresses keeps the port and the sockets that clients use, and reports the other addresses.
func (p *Plan) planAddresses() {
	onEveryNode := []string{"*", "0.0.0.0", "::", "localhost", "127.0.0.1", "::1", p.Self.Address}
	for _, address := range p.Existing.Listen {
		if !slices.Contains(onEveryNode, address) {
			p.lacking.Addf("Only this host listens on %s. Give the other nodes such an address with postgres.listen.", address)
		}
	}
	if p.Cluster.Store.Type == config.StoreEmbedded {
		p.other.Addf("Each host also listens on the ports 8008 (REST API), 2379 and 2380 (embedded etcd).")
	} else {
		p.other.Addf("Each host also listens on port 8008 (REST API).")
	}
	sockets := handover.SplitList(p.Settings["unix_socket_directories"])
	if len(sockets) == 0 || !filepath.IsAbs(sockets[0]) {
		p.refusef("unix_socket_directories must start with an absolute path; change it, and restart the server")
		return
	}
	for _, name := range []string{"listen_addresses", "unix_socket_directories"} {
		if strings.Contains(p.Settings[name], " ") {
			p.other.Addf("%s is written without spaces.", name)
		}
	}
	p.Cluster.Inherited.SocketDir = sockets[0]
	p.set("postgres.port", p.Settings["port"])
	p.setList("postgres.extra_socket_dirs", sockets[1:])
}

// planReplication checks that the existing standbys and slots can coexist with those of the nodes.
func (p *Plan) planReplication(nodes []string) {
	for _, sender := range p.Senders {
		// A node's application_name is NODE.INCARNATION, and PostgreSQL ignores its case. Another
		// standby with such a name could acknowledge commits that the node does not have.
		name, _, _ := strings.Cut(strings.ToLower(sender.Name), ".")
		if slices.Contains(nodes, name) {
			p.refusef("the standby at %s has the application_name %q, which belongs to node %s; rename one of them", sender.Address, sender.Name, name)
		}
		p.lacking.Addf("%q at %s streams only from this host. pghad does not manage it, and commits do not wait for it.", sender.Name, sender.Address)
	}
	for _, slot := range slices.Sorted(maps.Keys(p.Slots)) {
		if strings.HasPrefix(slot, record.SlotPrefix) {
			p.refusef("the replication slot %s has a name that pghad reserves; replace or drop it", slot)
		}
		p.lacking.Addf("The replication slot %s exists only on this host; see postgres.slots and %s/logical.md.", slot, manual)
	}
	p.planSenderLimits(len(nodes))
}

// planSenderLimits makes room for the nodes in addition to the existing consumers of WAL.
func (p *Plan) planSenderLimits(nodes int) {
	const (
		pghadMinimum = 5
		pghadDefault = 16
	)
	consumers := max(len(p.Senders), len(p.Slots))
	needed := max(pghadMinimum, consumers+2*nodes) // A clone uses two walsenders.
	if needed > pghadDefault {
		p.parameters["max_replication_slots"] = strconv.Itoa(max(needed, p.number("max_replication_slots")))
	}
	if consumers == 0 {
		return
	}
	// A standby stops replaying if its primary raises this parameter, so the value stays.
	p.parameters["max_wal_senders"] = p.Settings["max_wal_senders"]
	if p.number("max_wal_senders") < needed {
		p.refusef("max_wal_senders must be at least %d; raise it on the existing standbys first, and then on this server", needed)
	}
}

// manual is the directory of the packaged documentation.
const manual = "/usr/share/doc/pghad/docs"
