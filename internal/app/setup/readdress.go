package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
)

// Readdress writes the bundles that give nodes new addresses, such as "db1=10.8.0.11", all at once. It
// needs no store. With reused, other hosts may have the old addresses.
func (in *Installer) Readdress(ctx context.Context, items []string, reused bool) (*Bundled, error) {
	var wanted []Node
	for _, item := range items {
		var err error
		if wanted, err = appendNode(wanted, item); err != nil {
			return nil, task.Usage(err)
		}
	}
	issuer, err := OpenIssuer(in.Place)
	if err != nil {
		return nil, WithExitCode(err)
	}
	cluster := &issuer.Cluster
	if len(refreshMembers(ctx, in.Place, cluster)) == 0 {
		if err := cluster.useRegisteredAddresses(issuer.cfg); err != nil {
			return nil, err
		}
	}
	former, err := cluster.readdress(wanted)
	if err != nil {
		return nil, task.Usage(err)
	}
	if len(former) == 0 {
		return in.remainingBundles(issuer, "the nodes already have these addresses; nothing was changed\n"), nil
	}
	if err := checkVacated(ctx, former, []string{peerPort, "5432", "8008"}, reused); err != nil {
		return nil, task.Refused(fmt.Errorf("%w; nothing was changed", err))
	}
	// The nodes that stay must learn where the members of the embedded etcd are.
	nodes := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n Node) bool {
		return former[n.Name] == "" && cluster.Store.Type != config.StoreEmbedded
	})
	if err := CheckBundlePaths(in.BundleDir, nodes); err != nil {
		return nil, err
	}
	if err := in.checkSSH(ctx, nodes, issuer.Node()); err != nil {
		return nil, err
	}
	bundles, err := issuer.Bundles(ctx, nodes, time.Now())
	if err != nil {
		return nil, WithExitCode(err)
	}
	for i := range bundles {
		bundles[i].FormerAddresses = former
	}
	if err := in.saveBundles(issuer, bundles); err != nil {
		return nil, err
	}
	if in.SSH {
		if err := in.InstallBundles(ctx, in.joins(nodes, issuer.Node()), nil); err != nil {
			return nil, err
		}
	}
	result := in.remainingBundles(issuer, "Update your connection strings, proxies, and any access rules that name the old addresses.\n")
	result.Changed = true
	return result, nil
}

// remainingBundles returns a result that starts with the text, and lists the bundles that still exist.
func (in *Installer) remainingBundles(issuer *Issuer, text string) *Bundled {
	result := &Bundled{Bundles: map[string]string{}, text: text}
	var nodes []Node
	for _, node := range issuer.Cluster.Nodes {
		path := BundlePath(in.BundleDir, node.Name)
		if _, err := osuser.Access(path, os.Lstat); err == nil {
			result.Bundles[node.Name] = path
			nodes = append(nodes, node)
		}
	}
	if len(nodes) > 0 {
		result.text += "The bundles contain private keys, so these commands install them and then delete them:\n" + in.joins(nodes, issuer.Node()).String()
	}
	return result
}

// useRegisteredAddresses gives the members the addresses that the unavailable store has for them. The
// description and this node's file may already have the new ones, if the command is being repeated.
func (c *Cluster) useRegisteredAddresses(cfg *config.Config) error {
	if c.Store.Type != config.StoreEmbedded {
		return nil
	}
	pending, err := embedded.PendingMoves(cfg)
	if err != nil {
		return fmt.Errorf("could not read the addresses from an earlier readdress: %w", err)
	}
	members := embedded.Current(cfg).DCS.Embedded.Members
	for i, node := range c.Nodes {
		if peer, err := url.Parse(cmp.Or(pending[node.Name].From, members[node.Name])); err == nil && peer.Host != "" {
			c.Nodes[i].Address = peer.Hostname()
		}
	}
	return nil
}

// readdress changes the addresses of existing nodes. It returns the former address of each that has moved.
func (c *Cluster) readdress(wanted []Node) (former map[string]string, err error) {
	former = map[string]string{}
	for _, node := range wanted {
		old, err := c.Find(node.Name)
		if err != nil {
			return nil, err
		}
		if old != node {
			former[node.Name] = old.Address
		}
	}
	for _, node := range wanted {
		// etcd rejects a peer URL that another member has, so members that swap would wait for each other.
		if slices.Contains(slices.Collect(maps.Values(former)), node.Address) {
			return nil, fmt.Errorf("node %s: %s is the old address of another node; choose an unused address", node.Name, node.Address)
		}
		if err := c.Add(node); err != nil {
			return nil, err
		}
	}
	return former, nil
}

// vacancyTimeout is how long an old address must be silent. It allows for two lost packets.
const vacancyTimeout = 4 * time.Second

// checkVacated returns an error if one of the former addresses still answers. The hosts at the new
// addresses would then be copies, and both sets could accept writes.
func checkVacated(ctx context.Context, former map[string]string, ports []string, reused bool) error {
	nodes := slices.Sorted(maps.Keys(former))
	problems := make([]error, len(nodes))
	var probes sync.WaitGroup
	for i, node := range nodes {
		probes.Go(func() {
			switch listens, isUp := probeHost(ctx, former[node], ports); {
			case listens != "":
				problems[i] = fmt.Errorf("%s, the old address of node %s, still accepts connections; shut that host down", listens, node)
			// pghad may be stopped only until the next boot.
			case isUp && !reused:
				problems[i] = fmt.Errorf("a host still answers at %s, the old address of node %s; shut it down, or use --reused if it will never run that node", former[node], node)
			}
		})
	}
	probes.Wait()
	if ctx.Err() != nil { // An address that was not tested is not silent.
		return task.StopReason(ctx)
	}
	return errors.Join(problems...)
}

// probeHost returns an endpoint of the host that accepts connections, or "", and whether it refuses any.
func probeHost(ctx context.Context, address string, ports []string) (listens string, refuses bool) {
	results := make([]error, len(ports))
	var probes sync.WaitGroup
	for i, port := range ports {
		probes.Go(func() {
			var conn net.Conn
			if conn, results[i] = (&net.Dialer{Timeout: vacancyTimeout}).DialContext(ctx, "tcp", net.JoinHostPort(address, port)); results[i] == nil {
				_ = conn.Close() // Nothing was sent.
			}
		})
	}
	probes.Wait()
	if i := slices.Index(results, nil); i >= 0 {
		listens = net.JoinHostPort(address, ports[i])
	}
	return listens, errors.Is(errors.Join(results...), syscall.ECONNREFUSED)
}

// memberMoves returns the changes of peer URLs in a bundle from pghad readdress.
func (b Bundle) memberMoves() map[string]embedded.Move {
	moves := map[string]embedded.Move{}
	for _, node := range b.Cluster.Nodes {
		if from := b.FormerAddresses[node.Name]; from != "" && slices.Contains(b.Cluster.Store.Members, node.Name) {
			moves[node.Name] = embedded.Move{From: serverURL(from, peerPort), To: serverURL(node.Address, peerPort)}
		}
	}
	return moves
}
