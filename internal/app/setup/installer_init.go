package setup

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/shellword"
)

// CheckInit performs the checks that precede both an empty cluster and a conversion. The storePaths
// argument has the source path of each file in Options.StoreFiles.
func (in *Installer) CheckInit(ctx context.Context, cluster Cluster, self Node, options Options, storePaths map[string]string) error {
	if !options.TrustedNetwork && !completed(cluster, options) {
		if err := refuseExposedStore(ctx, cluster, storePaths); err != nil {
			return err
		}
	}
	return in.checkSSH(ctx, cluster.Nodes, self.Name)
}

// refuseExposedStore returns an error if the cluster's store is unprotected, so that init reports it
// before any node starts. pghad check reports all other problems with the store.
func refuseExposedStore(ctx context.Context, cluster Cluster, paths map[string]string) error {
	wanted := cluster.Store
	cfg := &config.Config{Cluster: cluster.Name, DCS: config.DCS{
		Type: wanted.Type, Endpoints: wanted.Endpoints, Bucket: wanted.Bucket, Table: wanted.Table,
		Username: wanted.Username, PasswordFile: paths["store-password"],
		TLS: config.TLS{CAFile: paths["store-ca.crt"], CertFile: paths["store.crt"], KeyFile: paths["store.key"]},
	}}
	if wanted.Type == config.StoreEmbedded {
		return nil
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil
	}
	defer store.Close() //nolint:errcheck // it has sent nothing
	if err := dcs.Exposure(store); err != nil {
		return task.Usage(fmt.Errorf("%w; use TLS with --store-cert or --store-username, omit --store for the embedded store, "+
			"or add --trusted-network if only trusted hosts can reach it", err))
	}
	return nil
}

// Init creates a cluster whose first node is this host, and reports whether it has changed anything.
// With SSH, a repeated call installs the bundles that an earlier one has left.
func (in *Installer) Init(ctx context.Context, cluster Cluster, self Node, options Options) (changed bool, _ error) {
	changed = !completed(cluster, options)
	if changed {
		if err := in.createFirstNode(ctx, cluster, self, options); err != nil {
			return false, err
		}
	} else if !in.SSH {
		in.Sayf("cluster %s was already created with these arguments; nothing was changed; for another bundle, run pghad bundle NODE", cluster.Name)
		return false, nil
	}
	if in.SSH {
		changed = changed || len(in.RemainingJoins(cluster, self)) > 0
		return changed, in.joinOthers(ctx, cluster, self, options.Site != nil)
	}
	others := cluster.others(self)
	if err := in.Print(nextSteps(in.Place, in.joins(others, self.Name))); err != nil {
		return true, err
	}
	if cluster.Store.Type == config.StoreEmbedded && len(others) > 0 {
		return true, nil // Embedded etcd cannot start until the other nodes join.
	}
	return true, in.awaitCluster(ctx, StartTimeout, cluster, self.Name)
}

// others returns all nodes but one.
func (c *Cluster) others(self Node) []Node {
	return slices.DeleteFunc(slices.Clone(c.Nodes), func(n Node) bool { return n == self })
}

// createFirstNode sets up and starts this node, and writes the bundles of the others.
func (in *Installer) createFirstNode(ctx context.Context, cluster Cluster, self Node, options Options) error {
	place := in.Place
	own, removeFiles, err := writeFirstNode(cluster, self, options)
	if err != nil {
		return WithExitCode(err)
	}
	if options.Site != nil {
		err = in.checkSource(ctx, options.Site)
	}
	switch {
	case err != nil:
	case options.Source == nil:
		err = in.prepareEmptyCluster(ctx, cluster, self)
	default:
		err = in.loadSource(ctx, cluster, self, options.Source, options.firstNode(own))
	}
	if err != nil {
		removeFiles()
		return err
	}
	if options.Source != nil { // The data may have taken hours, so an error from here on keeps it.
		if _, err := in.WriteInitialBundles(ctx, cluster.others(self), nil); err != nil {
			return task.Failed(fmt.Errorf("%w; the data is in place, so start pghad, and run pghad bundle for each other node", err))
		}
	}
	in.sayConfigured(self.Name, cluster.Name)
	in.WarnAboutZones(cluster, cluster.Layout())
	if osuser.Exposed(place.Dir()) {
		in.Sayf("warning: the user %s can replace %s, which has the CA key; use a directory that only root can write", place.Owner.Name, place.Dir())
	}
	if err := in.StartNode(ctx); err != nil {
		return err
	}
	if err := markCompleted(cluster, options); err != nil {
		return WithExitCode(err)
	}
	return nil
}

// prepareEmptyCluster writes the bundles, and prepares the first node to run initdb, or to clone
// the other site.
func (in *Installer) prepareEmptyCluster(ctx context.Context, cluster Cluster, self Node) error {
	removeBundles, err := in.WriteInitialBundles(ctx, cluster.others(self), nil)
	if err != nil {
		return err
	}
	if err := in.prepareFirstNode(ctx, cluster.Store.Type == config.StoreEmbedded); err != nil {
		removeBundles()
		return err
	}
	return nil
}

// loadSource checks the first node, and then gives it its data. The node gets no permit to run initdb.
func (in *Installer) loadSource(ctx context.Context, cluster Cluster, self Node, source Source, node FirstNode) error {
	if err := CheckBundlePaths(in.BundleDir, cluster.others(self)); err != nil {
		return err
	}
	cfg, err := config.Load(config.Options{File: in.Place.File})
	if err != nil {
		return err
	}
	if err := in.prepareNode(ctx, cfg, cluster.Store.Type == config.StoreEmbedded); err != nil {
		return err
	}
	if err := in.occupy(ctx, cfg.Postgres.DataDir, nil); err != nil {
		return err
	}
	return source.Load(ctx, node)
}

// WriteInitialBundles writes the bundles of a new cluster; see writeBundles. The needs argument is nil
// for an empty cluster.
func (in *Installer) WriteInitialBundles(ctx context.Context, nodes []Node, needs func(Node) Needs) (undo func(), err error) {
	issuer, err := OpenIssuer(in.Place)
	if err != nil {
		return nil, WithExitCode(err)
	}
	bundles, err := issuer.Bundles(ctx, nodes, time.Now())
	if err != nil {
		return nil, WithExitCode(err)
	}
	for i := range bundles {
		bundles[i].Initial = true
		if needs != nil {
			bundles[i].Needs = needs(nodes[i])
		}
	}
	return in.writeBundles(bundles)
}

// prepareFirstNode is like prepareNode, and also allows the node to create the cluster.
func (in *Installer) prepareFirstNode(ctx context.Context, member bool) error {
	cfg, err := config.Load(config.Options{File: in.Place.File})
	if err != nil {
		return err
	}
	// The permit comes first, because the check tries initdb only on a node that may run it.
	undo, notWritten := WritePermit(cfg.Postgres.StateDir)
	// The check has the better explanation for an unusable directory.
	err = in.prepareNode(ctx, cfg, member)
	if err == nil && notWritten != nil {
		err = WithExitCode(notWritten)
	}
	if err == nil {
		err = in.occupy(ctx, cfg.Postgres.DataDir, nil)
	}
	if err != nil {
		undo()
	}
	return err
}

// joinOthers installs the remaining bundles. The cluster can become healthy only after the last one.
func (in *Installer) joinOthers(ctx context.Context, cluster Cluster, self Node, clones bool) error {
	var options []string
	if in.Place.DataDir != "" {
		options = append(options, "--data-dir", in.Place.DataDir)
	}
	if in.Place.BinDir != "" {
		options = append(options, "--bin-dir", in.Place.BinDir)
	}
	if err := in.InstallBundles(ctx, in.RemainingJoins(cluster, self, options...), nil); err != nil {
		return err
	}
	switch {
	case !in.Place.Managed(ctx): // The operator has yet to start the nodes.
	case clones: // That can take hours.
		in.Sayf("the nodes of cluster %s clone the other site in the background; to wait for them, run pghad wait", cluster.Name)
	default:
		if err := in.AwaitNodes(ctx, cluster.Nodes); err != nil {
			return task.Failed(err)
		}
		in.Sayf("all nodes of cluster %s are running", cluster.Name)
	}
	return in.Print(nextSteps(in.Place, nil))
}

// nextSteps returns instructions for joining the other nodes and connecting an application.
func nextSteps(place Place, joins Joins) string {
	var text strings.Builder
	if len(joins) > 0 {
		text.WriteString("\nTo join the other nodes and delete their bundles, run:\n" + joins.String())
	}
	file := ""
	if place.File != DefaultFile {
		file = " -c " + shellword.Quote(place.File)
	}
	fmt.Fprintf(&text, "\nTo connect to the running cluster, for example from this host:\n  sudo pghad psql --app%s\n", file)
	fmt.Fprintf(&text, "\nTo print the URL for your application:\n  sudo pghad dsn --url --driver libpq%s\n", file)
	fmt.Fprintf(&text, "\nBack up %s to a safe place. It is needed to add nodes and renew certificates.\n", filepath.Join(place.Dir(), "authority"))
	return text.String()
}
