package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/zones"
)

// topologyFlags hold the kind and the zone that pghad bundle gives a node. A zero value keeps the
// node's current one.
type topologyFlags struct {
	witness *bool
	zone    string
}

// nodeRecords reads the records of the local node's cluster.
func (a *app) nodeRecords(ctx context.Context, place setup.Place) (stored.Cluster, error) {
	c, err := a.open(ctx, clientFlags{file: place.File, output: "table"})
	if err != nil {
		return stored.Cluster{}, err
	}
	defer c.close()
	return c.records(ctx)
}

// apply records the node's kind and zone in the cluster description, and returns the resulting
// layout. The records are empty if readErr is not nil.
func (f topologyFlags) apply(cluster *setup.Cluster, node string, now stored.Cluster, readErr error) (zones.Layout, error) {
	cluster.Learn(now)
	was := cluster.IsWitness(node)
	exists := slices.Contains(clusterstate.Nodes(now), node)
	witness := was
	if f.witness != nil {
		witness = *f.witness
	}
	witnessRequested := f.witness != nil && *f.witness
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
		return nil, &outcomeError{code: ExitRefused, err: fmt.Errorf("cannot create a bundle for %s: %w", node, refusal)}
	}
	cluster.SetWitness(node, witness)
	if f.zone != "" {
		cluster.SetZone(node, f.zone)
	}

	layout := cluster.Layout()
	if readErr == nil { // The description may still list nodes that have been removed.
		layout = clusterstate.Layout(now)
	}
	layout = slices.DeleteFunc(layout, func(n zones.Node) bool { return n.Name == node })
	othersHaveZones := len(layout) > 0 && len(layout.In("")) == 0
	newWithoutZone := cluster.Zones[node] == "" && !exists
	if othersHaveZones && newWithoutZone {
		return nil, &usageError{fmt.Errorf("--zone is required, because a node without a zone would disable the zones of the others: %s", strings.Join(layout.Zones(), ", "))}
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

// warnAboutZones warns if a cluster with the given layout would not survive the loss of every zone.
func (a *app) warnAboutZones(cluster setup.Cluster, layout zones.Layout) {
	if problem := cluster.ZoneProblem(layout); problem != "" {
		a.sayf("warning: %s", problem)
	}
}
