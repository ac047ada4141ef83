package setup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/zones"
)

// Bundle writes the bundle of a new or existing node. An empty address keeps the node's current one.
func (in *Installer) Bundle(ctx context.Context, node Node, placement Placement) error {
	issuer, err := OpenIssuer(in.Place)
	if err != nil {
		return WithExitCode(err)
	}
	members := refreshMembers(ctx, in.Place, &issuer.Cluster)
	if node.Address == "" {
		if node, err = issuer.Cluster.known(node.Name); err != nil {
			return WithExitCode(fmt.Errorf("%w; specify NODE=ADDRESS to add a new node", err))
		}
	}
	records, readErr := in.Records(ctx)
	issuer.learnRevocations(records)
	layout, err := placement.apply(&issuer.Cluster, node.Name, records, readErr)
	if err != nil {
		return err
	}
	if err := issuer.Cluster.Add(node); err != nil {
		return WithExitCode(err)
	}
	if err := checkJoin(members, issuer.Cluster, node); err != nil {
		return err
	}
	nodes := []Node{node}
	if err := in.checkSSH(ctx, nodes, issuer.Node()); err != nil {
		return err
	}
	bundles, err := issuer.Bundles(ctx, nodes, time.Now())
	if err != nil {
		return WithExitCode(err)
	}
	bundles[0].SetsZone = placement.Zone != ""
	undo, err := in.writeBundles(bundles)
	if err != nil {
		return err
	}
	if err := issuer.Save(); err != nil {
		undo()
		return WithExitCode(err)
	}
	in.WarnAboutZones(issuer.Cluster, layout)
	joins := in.joins(nodes, issuer.Node())
	if in.SSH {
		return in.InstallBundles(ctx, joins, nil)
	}
	return in.Print(BundlePath(in.BundleDir, node.Name) + " was created. It contains a private key, so this command installs it and then deletes it:\n" + joins.String())
}

// Placement holds the kind and the zone that pghad bundle gives a node. A zero value keeps the
// node's current one.
type Placement struct {
	Witness *bool
	Zone    string
}

// apply records the node's kind and zone in the cluster description, and returns the resulting
// layout. The records are empty if readErr is not nil.
func (p Placement) apply(cluster *Cluster, node string, now stored.Cluster, readErr error) (zones.Layout, error) {
	cluster.Learn(now)
	was := cluster.IsWitness(node)
	exists := slices.Contains(clusterstate.Nodes(now), node)
	witness := was
	if p.Witness != nil {
		witness = *p.Witness
	}
	witnessRequested := p.Witness != nil && *p.Witness
	var refusal error
	switch {
	case witness != was && readErr != nil:
		refusal = fmt.Errorf("could not read the cluster's records: %w", readErr)
	case witness != was && exists:
		refusal = fmt.Errorf("a node cannot change between database server and witness; choose another name, or first run pghad remove %s", node)
	case witnessRequested && !exists && readErr == nil:
		refusal = checkNewWitness(now)
	}
	if refusal != nil {
		return nil, task.Refused(fmt.Errorf("cannot create a bundle for %s: %w", node, refusal))
	}
	cluster.setWitness(node, witness)
	if p.Zone != "" {
		cluster.setZone(node, p.Zone)
	}

	layout := cluster.Layout()
	if readErr == nil { // The description may still list nodes that have been removed.
		layout = clusterstate.Layout(now)
	}
	layout = slices.DeleteFunc(layout, func(n zones.Node) bool { return n.Name == node })
	othersHaveZones := len(layout) > 0 && len(layout.In("")) == 0
	newWithoutZone := cluster.Zones[node] == "" && !exists
	if othersHaveZones && newWithoutZone {
		return nil, task.Usage(fmt.Errorf("--zone is required, because a node without a zone would disable the zones of the others: %s", strings.Join(layout.Zones(), ", ")))
	}
	return append(layout, zones.Node{Name: node, Zone: cluster.Zones[node], Witness: witness}), nil
}

// checkNewWitness returns an error unless the cluster has enough database servers for a witness.
func checkNewWitness(now stored.Cluster) error {
	servers := slices.DeleteFunc(clusterstate.Nodes(now), func(node string) bool { return clusterstate.IsWitness(now, node) })
	if len(servers) < 2 {
		return errors.New("a witness requires two database servers, because it can never become the primary; add a database server first")
	}
	return nil
}

// refreshMembers updates a cluster description with the current members of the embedded etcd. If
// the store is unavailable, it uses the members that this node saw last, if any, and returns nil.
func refreshMembers(ctx context.Context, place Place, cluster *Cluster) []embedded.Info {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil || cluster.Store.Type != config.StoreEmbedded {
		return nil // The caller has already loaded the file.
	}
	live, err := embedded.Members(ctx, cfg)
	members := live
	if saved := embedded.Current(cfg); err != nil && saved != cfg {
		for _, name := range slices.Sorted(maps.Keys(saved.DCS.Embedded.Members)) {
			members = append(members, embedded.Info{Node: name, URL: saved.DCS.Embedded.Members[name]})
		}
	}
	var nodes []Node
	for _, m := range members {
		if m.Node != "" {
			nodes = append(nodes, Node{Name: m.Node, Address: m.Address()})
		}
	}
	cluster.Refresh(nodes)
	return live
}

// checkJoin refuses a new member or a new address if the embedded etcd could not accept it.
func checkJoin(members []embedded.Info, cluster Cluster, node Node) error {
	unchanged := func(m embedded.Info) bool { return m.Node == node.Name && m.Address() == node.Address }
	if !slices.Contains(cluster.Store.Members, node.Name) || slices.ContainsFunc(members, unchanged) {
		return nil
	}
	if err := embedded.CheckJoin(members, node.Name); err != nil {
		return task.Refused(fmt.Errorf("cannot add or move node %s: %w", node.Name, err))
	}
	return nil
}
