package setup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/zones"
)

// Bundled is the output of bundle -o json. The JSON format is stable.
type Bundled struct {
	task.Change
	// Bundles has the files that remain to be installed, by node name.
	Bundles map[string]string `json:"bundles"`

	text string
}

// Text describes the next step.
func (b *Bundled) Text() string { return b.text }

// Bundle writes the bundle of a new or existing node. An empty address keeps the node's current one.
// With ifAbsent, it does nothing for a node that the cluster already has as specified.
func (in *Installer) Bundle(ctx context.Context, node Node, placement Placement, ifAbsent bool) (*Bundled, error) {
	issuer, err := OpenIssuer(in.Place)
	if err != nil {
		return nil, WithExitCode(err)
	}
	members := refreshMembers(ctx, in.Place, &issuer.Cluster)
	if node.Address == "" {
		if node, err = issuer.Cluster.known(node.Name); err != nil {
			return nil, WithExitCode(fmt.Errorf("%w; specify NODE=ADDRESS to add a new node", err))
		}
	}
	records, readErr := in.Records(ctx)
	if ifAbsent && readErr != nil {
		return nil, readErr
	}
	issuer.learn(records)
	layout, err := placement.apply(&issuer.Cluster, node.Name, records, readErr)
	if err != nil {
		return nil, err
	}
	result := &Bundled{Bundles: map[string]string{}}
	present := hasNode(records, node)
	if ifAbsent && present && (placement.Zone == "" || placement.Zone == clusterstate.Zones(records)[node.Name]) {
		result.text = fmt.Sprintf("the cluster already has node %s at %s; nothing was changed\n", node.Name, node.Address)
		return result, nil
	}
	if err := checkReadable(members, issuer.Cluster, node); err != nil {
		return nil, err
	}
	if err := issuer.Cluster.Add(node); err != nil {
		return nil, WithExitCode(err)
	}
	if err := checkJoin(members, issuer.Cluster, node); err != nil {
		return nil, err
	}
	nodes := []Node{node}
	if err := in.checkSSH(ctx, nodes, issuer.Node()); err != nil {
		return nil, err
	}
	bundles, err := issuer.Bundles(ctx, nodes, time.Now())
	if err != nil {
		return nil, WithExitCode(err)
	}
	bundles[0].SetsZone = placement.Zone != ""
	path := BundlePath(in.BundleDir, node.Name)
	// A node that has joined may have used the file. Its renewal or replacement needs a new key.
	mayReuse := readErr == nil && !present
	state := " already exists."
	if !mayReuse || !issuer.isEquivalent(path, bundles[0]) {
		if err := in.saveBundles(issuer, bundles); err != nil {
			return nil, err
		}
		result.Changed = true
		state = " was created."
	}
	in.WarnAboutZones(issuer.Cluster, layout)
	joins := in.joins(nodes, issuer.Node())
	if in.SSH {
		result.Changed = true
		return result, in.InstallBundles(ctx, joins, nil)
	}
	result.Bundles[node.Name] = path
	result.text = path + state + " It contains a private key, so this command installs it and then deletes it:\n" + joins.String()
	return result, nil
}

// saveBundles writes the bundles together with the cluster description that they contain.
func (in *Installer) saveBundles(issuer *Issuer, bundles []Bundle) error {
	undo, err := in.writeBundles(bundles)
	if err != nil {
		return err
	}
	if err := issuer.Save(); err != nil {
		undo()
		return WithExitCode(err)
	}
	return nil
}

// hasNode reports whether the records show the node at its address, running or not.
func hasNode(records stored.Cluster, node Node) bool {
	member, running := records.Member(node.Name)
	if !running {
		member.ConnURL = records.Status.Value.Nodes[node.Name].ConnURL
	}
	address, _, err := member.Address()
	return err == nil && address == node.Address && !slices.Contains(records.Removed(), node.Name)
}

// isEquivalent reports whether a file has a bundle that differs from the wanted one only in its key and
// certificate, and that certificate is still good.
func (i *Issuer) isEquivalent(path string, wanted Bundle) bool {
	file, err := osuser.Access(path, os.Open)
	if err != nil {
		return false
	}
	defer file.Close() //nolint:errcheck // the file is only read
	found, err := ReadBundle(file)
	if err != nil {
		return false
	}
	cert, err := readCertificate(found.Files[certFile])
	if err != nil || time.Now().After(cert.NotAfter) {
		return false
	}
	if identity, _ := certs.IdentityOf(cert); i.revoked.Covers(identity) {
		return false
	}
	shared := func(b Bundle) []byte {
		b.Files = maps.Clone(b.Files)
		delete(b.Files, certFile)
		delete(b.Files, keyFile)
		b.Modified = nil
		b.Cluster.Former = nil // It lists the nodes of other bundles until they have joined.
		return stored.Encode(b)
	}
	return bytes.Equal(shared(found), shared(wanted))
}

// checkReadable refuses a new node or a new address unless the members of the embedded etcd could be
// read. The store could not accept the change, and the bundle would spread an outdated list.
func checkReadable(members []embedded.Info, cluster Cluster, node Node) error {
	if cluster.Store.Type != config.StoreEmbedded || len(members) > 0 || slices.Contains(cluster.Nodes, node) {
		return nil
	}
	return task.Refused(fmt.Errorf("cannot add or move node %s, because the embedded etcd has no majority; nothing was changed; "+
		"start the other nodes, or run pghad readdress if their addresses have changed too", node.Name))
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
