package setup

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
)

// maxMembers is the largest size that etcd recommends. Further nodes use the store as clients.
const maxMembers = 7

// enroll makes a node a member of the embedded etcd if it can be one, and updates the endpoints.
func (c *Cluster) enroll(node Node) {
	if c.Store.Type != config.StoreEmbedded {
		return
	}
	// A zone without a member always gets one. The store then removes the surplus of a larger zone.
	zone := c.Zones[node.Name]
	inZone := func(name string) bool { return c.Zones[name] == zone }
	firstInZone := zone != "" && !slices.ContainsFunc(c.Store.Members, inZone)
	hasRoom := len(c.Store.Members) < maxMembers || firstInZone
	hasIP := net.ParseIP(node.Address) != nil
	if hasRoom && hasIP && !slices.Contains(c.Store.Members, node.Name) {
		c.Store.Members = append(c.Store.Members, node.Name)
	}
	c.Store.Endpoints = nil
	for _, name := range c.Store.Members {
		member, _ := c.Find(name) // Every member is a node.
		c.Store.Endpoints = append(c.Store.Endpoints, serverURL(member.Address, clientPort))
	}
}

// Refresh replaces the members of the embedded etcd with the current ones. Nodes that are no longer
// members move to c.Former. It does nothing if members is empty.
func (c *Cluster) Refresh(members []Node) {
	if c.Store.Type != config.StoreEmbedded || len(members) == 0 {
		return
	}
	var clients, former []Node
	for i, node := range slices.Concat(c.Nodes, c.Former) {
		same := func(other Node) bool { return other.Name == node.Name || other.Address == node.Address }
		switch {
		case slices.ContainsFunc(slices.Concat(members, clients, former), same):
		case i < len(c.Nodes) && !slices.Contains(c.Store.Members, node.Name):
			clients = append(clients, node)
		default:
			former = append(former, node)
		}
	}
	c.Former = former
	c.Nodes = slices.Concat(members, clients)
	c.Store.Members = nil
	for _, member := range members {
		c.Store.Members = append(c.Store.Members, member.Name)
	}
	c.enroll(members[0])
}

// known returns the current or former node with the given name.
func (c *Cluster) known(name string) (Node, error) {
	node, err := c.Find(name)
	if i := slices.IndexFunc(c.Former, func(n Node) bool { return n.Name == name }); err != nil && i >= 0 {
		return c.Former[i], nil
	}
	return node, err
}

// moves reports whether move must be called for a node that has installed the bundle. That is the
// case if the node has a new address or is to run a member of the embedded etcd, if pghad readdress
// moves other members, and also if its member has no data and an outdated list of the other members.
func (b Bundle) moves(place Place) (bool, error) {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return false, err
	}
	installed, _, err := place.read(certFile)
	if err != nil || strings.TrimSpace(installed) != strings.TrimSpace(b.Files[certFile]) {
		return false, err // An older bundle must not move the node back.
	}
	wanted, err := b.templateData(place)
	if err != nil {
		return false, err
	}
	if cfg.Postgres.ConnectAddress != wanted.Node.Address {
		return true, nil
	}
	knowsEndpoints := slices.Equal(slices.Sorted(slices.Values(cfg.DCS.Endpoints)), slices.Sorted(slices.Values(b.Cluster.Store.Endpoints)))
	if len(b.memberMoves()) > 0 && !knowsEndpoints {
		return true, nil
	}
	if wanted.Listen() == "" {
		return false, nil
	}
	members := map[string]string{}
	for _, member := range wanted.Members() {
		members[member.Name] = member.Address
	}
	_, err = os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, "member"))
	hasNoData := errors.Is(err, os.ErrNotExist)
	outdatedList := hasNoData && !maps.Equal(members, cfg.DCS.Embedded.Members)
	return cfg.DCS.Embedded.Listen != wanted.Listen() || outdatedList, nil
}

func (b Bundle) templateData(place Place) (templateData, error) {
	node, err := b.Cluster.Find(b.Node)
	return templateData{Cluster: &b.Cluster, Node: node, place: place}, err
}

// move writes the addresses in the bundle to the node's configuration file. Other keys and comments
// are preserved. The agent must be restarted afterward.
func (b Bundle) move(place Place) error {
	wanted, err := b.templateData(place)
	if err != nil {
		return err
	}
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return err
	}
	// This comes first, because a retry skips this function once the file has the new addresses.
	if moves := b.memberMoves(); len(moves) > 0 && cfg.DCS.Type == config.StoreEmbedded {
		if err := embedded.SaveMoves(cfg, moves); err != nil {
			return err
		}
	}
	if err := place.editConfig(func(text string) string { return wanted.readdress(text, cfg) }); err != nil {
		return fmt.Errorf("could not update the addresses in %s; set postgres.connect_address, dcs.endpoints and dcs.embedded manually: %w", place.File, err)
	}
	return nil
}

// readdress returns the text of a configuration file with the node's current addresses. The old
// argument is the configuration that the text describes.
func (p templateData) readdress(text string, old *config.Config) string {
	lines := strings.Split(strings.TrimRight(text, "\n"), "\n")
	lines = setKey(lines, "", quote(p.Node.Address), "postgres", "connect_address")
	if i := slices.Index(old.Postgres.Listen, old.Postgres.ConnectAddress); i >= 0 {
		listen := slices.Clone(old.Postgres.Listen)
		listen[i] = p.Node.Address
		lines = setKey(lines, "", quoteList(listen), "postgres", "listen")
	}
	for key, address := range map[string]string{"listen": old.API.Listen, "advertise": old.API.Advertise} {
		if host, port, err := net.SplitHostPort(address); err == nil && host == old.Postgres.ConnectAddress {
			lines = setKey(lines, "", quote(net.JoinHostPort(p.Node.Address, port)), "api", key)
		}
	}
	if p.ListenOnAll() {
		lines = setKey(lines, "", "'*'", "postgres", "listen")
		lines = setKey(lines, "", "0.0.0.0:8008", "api", "listen")
	}
	if p.Cluster.Store.Type == config.StoreEmbedded {
		lines = setKey(lines, "", quoteList(p.Cluster.Store.Endpoints), "dcs", "endpoints")
	}
	if p.Listen() != "" {
		var members []string
		for _, member := range p.Members() {
			members = append(members, quote(member.Name)+": "+quote(member.Address))
		}
		lines = setKey(lines, "", config.StoreEmbedded, "dcs", "type")
		lines = setKey(lines, "", quote(p.Listen()), "dcs", "embedded", "listen")
		lines = setKey(lines, "", "{"+strings.Join(members, ", ")+"}", "dcs", "embedded", "members")
	}
	return strings.Join(lines, "\n") + "\n"
}

// yamlKey matches a line that starts an entry of a block mapping.
var yamlKey = regexp.MustCompile(`^( *)([a-z_]+):( |$)`)

// setKey sets the value at a path in the lines of a YAML block mapping. Missing keys are added with
// the indentation of their siblings, or else with the given one.
func setKey(lines []string, indent, value string, path ...string) []string {
	depth := func(line string) int { // -1 for a blank line or comment
		if text := strings.TrimLeft(line, " "); text != "" && text[0] != '#' {
			return len(line) - len(text)
		}
		return -1
	}
	if i := slices.IndexFunc(lines, func(line string) bool { return depth(line) >= 0 }); i >= 0 {
		indent = lines[i][:depth(lines[i])]
	}
	start := slices.IndexFunc(lines, func(line string) bool {
		match := yamlKey.FindStringSubmatch(line)
		return match != nil && match[1] == indent && match[2] == path[0]
	})
	if start < 0 {
		start = len(lines)
		lines = append(slices.Clone(lines), indent+path[0]+":")
	}
	end := start + 1
	for i := end; i < len(lines); i++ {
		if depth(lines[i]) > len(indent) || strings.HasPrefix(lines[i], indent+"- ") {
			end = i + 1
		} else if depth(lines[i]) >= 0 {
			break
		}
	}
	if len(path) == 1 {
		return slices.Concat(lines[:start], []string{indent + path[0] + ": " + value}, lines[end:])
	}
	return slices.Concat(lines[:start+1], setKey(lines[start+1:end], indent+"  ", value, path[1:]...), lines[end:])
}
