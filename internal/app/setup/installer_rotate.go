package setup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
)

// Round is one set of bundles for all nodes.
type Round int

// The rounds of pghad rotate.
const (
	RoundCertificates Round = iota
	RoundPasswords
	RoundCA       // the nodes start to trust a new CA
	RoundFinishCA // the nodes stop trusting the old CA
)

// String returns the name of the round's subcommand.
func (r Round) String() string {
	return [...]string{RoundCertificates: "certificates", RoundPasswords: "passwords", RoundCA: "ca", RoundFinishCA: "ca"}[r]
}

// Rotate performs the rounds in order, and stops at the first failure.
func (in *Installer) Rotate(ctx context.Context, rounds ...Round) error {
	if err := in.rotate(ctx, rounds[0]); err != nil {
		for _, later := range rounds[1:] {
			in.Sayf("the %s were not changed; to change them afterward, run sudo pghad rotate %[1]s --ssh", later)
		}
		return err
	}
	for _, round := range rounds[1:] {
		if err := in.rotate(ctx, round); err != nil { // not a refusal, because an earlier round took effect
			return task.Failed(fmt.Errorf("could not rotate the %s: %w", round, err))
		}
	}
	return nil
}

func (in *Installer) rotate(ctx context.Context, round Round) error {
	return in.distribute(ctx, "rotate "+round.String(), func(issuer *Issuer) ([]Bundle, string, error) {
		bundles, next, err := in.issue(ctx, issuer, round)
		changesSharedSecrets := round != RoundCertificates && (round != RoundPasswords || !issuer.records.Follows())
		if other, _ := clusterstate.OtherSite(issuer.records); other != "" && changesSharedSecrets {
			next = "Once all nodes have their bundles, " + updateOtherSite + ".\n" + next
		}
		if err != nil {
			err = WithExitCode(err)
		}
		return bundles, next, err
	})
}

// distribute writes the bundles that issue returns for all nodes, and installs them or prints the
// commands that do so. It then prints the next step, which issue also returns.
func (in *Installer) distribute(ctx context.Context, command string, issue func(*Issuer) (_ []Bundle, next string, _ error)) error {
	issuer, err := OpenIssuer(in.Place)
	if err != nil {
		return WithExitCode(err)
	}
	refreshMembers(ctx, in.Place, &issuer.Cluster)
	records := in.addRecordedNodes(ctx, &issuer.Cluster)
	issuer.learn(records)
	nodes := issuer.Cluster.Nodes
	primary := cmp.Or(records.Leader.Holder, lastKnownPrimary(in.Place))
	if at := slices.IndexFunc(nodes, func(n Node) bool { return n.Name == primary }); at >= 0 {
		issuer.Cluster.Nodes = slices.Concat(nodes[:at], nodes[at+1:], nodes[at:at+1]) // the order of installation
	}
	if err := CheckBundlePaths(in.BundleDir, issuer.Cluster.Nodes); err != nil {
		return err
	}
	if err := in.checkSSH(ctx, nodes, issuer.Node()); err != nil {
		return err
	}
	var awaitHealth func() error
	// With expired certificates, the store cannot be read, and only the new ones can repair the cluster.
	if in.SSH && !issuer.expired(time.Now()) {
		awaitHealth = func() error { return in.AwaitNodes(ctx, nodes) }
		// A bundle can restart a store member, which a cluster with another failure may not survive.
		if err := awaitHealth(); err != nil {
			return task.Refused(fmt.Errorf("%w; repair it, or omit --ssh", err))
		}
	}
	bundles, next, err := issue(issuer)
	if err != nil {
		return err
	}
	if _, err := in.writeBundles(bundles); err != nil {
		return err
	}
	joins := in.joins(issuer.Cluster.Nodes, issuer.Node())
	if !in.SSH {
		err = in.Print("Install the bundles one node at a time, with the primary last. These commands also delete them:\n" + joins.String())
	} else if err = in.InstallBundles(ctx, joins, awaitHealth); err == nil {
		in.Sayf("%s has finished on all nodes", command)
	}
	if next != "" {
		err = cmp.Or(err, in.Print(next+"\n"))
	}
	return err
}

// issue returns the bundles of a round, and a sentence about the next step.
func (in *Installer) issue(ctx context.Context, issuer *Issuer, round Round) (bundles []Bundle, next string, err error) {
	now := time.Now()
	switch round {
	case RoundCertificates:
		bundles, err = issuer.Bundles(ctx, issuer.Cluster.Nodes, now)
		if issuer.replacingCA() {
			next = "Then run sudo pghad rotate ca --finish on this host."
		}
	case RoundPasswords:
		var unknown []string
		bundles, unknown, err = issuer.NewPasswords(ctx, now)
		for _, witness := range unknown {
			in.Sayf("warning: witness %s is not responding; if it has the file replication-password, run pghad bundle %[1]s afterward and install that bundle too", witness)
		}
		next = "Install all bundles within ten minutes, because a node accepts the old API password only for that long."
		if in.SSH {
			next = "Give the new passwords in " + in.Place.Dir() + " to the tools that use the API or the replication role."
		}
		if issuer.records.Follows() {
			in.Sayf("note: only the API password changes, because a standby cluster has the roles of its source")
		}
	case RoundCA:
		bundles, err = issuer.newCA(now)
		next = "Then copy ca.crt from any node to all clients, and run sudo pghad rotate certificates on this host."
	case RoundFinishCA:
		bundles, err = issuer.finishCA(ctx, now)
		next = "Then copy ca.crt to all clients again, and back up the directory with the new CA key."
	}
	return bundles, next, err
}

// lastKnownPrimary returns the primary according to this node's saved state, or "". It serves when
// the store cannot be read, as after the certificates have expired.
func lastKnownPrimary(place Place) string {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return ""
	}
	return safeguard.Remembered(embedded.NodeState(cfg)).Quorum.Primary.Node
}

// addRecordedNodes adds the nodes in the store to a cluster description that lacks them. It returns
// the records, which are empty if they cannot be read.
func (in *Installer) addRecordedNodes(ctx context.Context, cluster *Cluster) stored.Cluster {
	records, err := in.Records(ctx)
	if err != nil {
		in.Sayf("warning: could not read the list of nodes from the store, so a node may get no bundle: %v", err)
		return stored.Cluster{}
	}
	cluster.Learn(records)
	cluster.dropRemoved(records)
	for _, name := range addMissingNodes(cluster, records) {
		in.Sayf("%s gets no bundle, because pghad store repair has declared it lost; to replace it, run pghad bundle %[1]s", name)
	}
	return records
}

// addMissingNodes adds the recorded nodes to the description, except for the lost ones that it
// returns.
func addMissingNodes(cluster *Cluster, records stored.Cluster) (lost []string) {
	for _, name := range clusterstate.Nodes(records) {
		if _, err := cluster.Find(name); err == nil {
			continue
		}
		member, running := records.Member(name)
		declaresLost := func(r stored.Repair) bool { return slices.Contains(r.Lost, name) }
		// A lost node that has returned or was replaced is a member of the store again, and was found
		// above.
		if !running && slices.ContainsFunc(records.Repairs, declaresLost) {
			lost = append(lost, name)
			continue
		}
		if host, _, err := member.Address(); err == nil {
			cluster.Nodes = append(cluster.Nodes, Node{Name: name, Address: host})
		} else if node, err := cluster.known(name); err == nil { // It is down and has no store member.
			cluster.Nodes = append(cluster.Nodes, node)
		}
	}
	return lost
}
