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
	"github.com/pghad/pghad/internal/certs"
)

// A CA is replaced in three rounds of bundles, so that any two nodes trust each other at all times
// and the old key is never needed:
//
//  1. newCA adds the new CA to the trusted ones.
//  2. Bundles issues certificates from the new CA.
//  3. finishCA removes the old CA from the trusted ones.

// errNotReady is wrapped by errors about a step of a CA replacement that cannot be taken yet.
var errNotReady = errors.New("nothing was changed")

// NewPasswords returns a bundle for every node with new replication and API passwords. A witness
// gets the replication password only if it is known to need it. NewPasswords also returns the
// witnesses for which it could not find that out.
func (i *Issuer) NewPasswords(ctx context.Context, now time.Time) (bundles []Bundle, unknown []string, _ error) {
	if i.cfg.Witness.Enabled && i.shared.Files[replicationPassword] == "" {
		return nil, nil, fmt.Errorf("a witness must not learn the replication password; run this command on a database server; %w", errNotReady)
	}
	files := map[string]string{apiPassword: password()}
	if !i.records.Follows() { // The roles of a standby cluster are those of its source.
		files[replicationPassword] = password()
	}
	bundles, unknown = i.passwordUpdates(ctx, files, now)
	return bundles, unknown, nil
}

// passwordUpdates is like updates, but withholds the files from the witnesses that must not have them.
func (i *Issuer) passwordUpdates(ctx context.Context, files map[string]string, now time.Time) (bundles []Bundle, unknown []string) {
	bundles = i.updates(files, now)
	for at, node := range i.Cluster.Nodes {
		if !i.Cluster.IsWitness(node.Name) {
			continue
		}
		needed, err := i.needsPassword(ctx, node)
		if err != nil {
			unknown = append(unknown, node.Name)
		}
		if !needed {
			bundles[at] = bundles[at].forWitness()
		} else {
			bundles[at].Files = maps.Clone(files)
			delete(bundles[at].Files, databasePassword)
		}
	}
	return bundles, unknown
}

func (i *Issuer) updates(files map[string]string, now time.Time) []Bundle {
	modified := map[string]time.Time{}
	for name := range files {
		modified[name] = now
	}
	var bundles []Bundle
	for _, node := range i.Cluster.Nodes {
		bundles = append(bundles, Bundle{
			Format:      formatUpdate,
			Cluster:     i.Cluster,
			Node:        node.Name,
			Files:       files,
			Modified:    modified,
			Authorities: i.shared.Authorities,
		})
	}
	return bundles
}

// newCA creates a CA and stores its key on this host. It returns a bundle for every node that adds
// the CA to the trusted ones. If this host has already started a replacement, newCA returns the
// bundles for that CA again.
func (i *Issuer) newCA(now time.Time) ([]Bundle, error) {
	if i.cfg.Witness.Enabled {
		return nil, errOnWitness
	}
	trusted := i.shared.Files[caFile]
	if _, err := i.signer(); err == nil && i.replacingCA() {
		return i.updates(map[string]string{caFile: trusted}, now), nil
	}
	if i.Cluster.Store.Type == config.StoreEtcd && i.cfg.DCS.TLS.CAFile == i.place.path(caFile) {
		return nil, fmt.Errorf("this node runs no embedded etcd member, so it cannot describe the store in bundles; run the command on a member; %w", errNotReady)
	}
	current, err := readCertificate(trusted)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", i.place.path(caFile), err)
	}
	signer, err := newAuthority(i.Cluster.Name, now, certs.Predecessors(current)...)
	if err != nil {
		return nil, err
	}
	cert, key, err := encode(signer.Pair)
	if err != nil {
		return nil, err
	}
	i.keys += key // The current key remains in use until this node trusts the new CA.
	if err := i.Save(); err != nil {
		return nil, err
	}
	if err := i.place.replace(i.place.authorityFile(authorityKey, i.keys)); err != nil {
		return nil, err
	}
	return i.updates(map[string]string{caFile: cert + trusted}, now), nil
}

// finishCA returns a bundle for every node that removes the replaced CAs from the trusted ones, and
// deletes their keys from this host. It first verifies that all running nodes have certificates
// from the new CA. The bundles are complete, so that a node that was down needs no other bundle.
func (i *Issuer) finishCA(ctx context.Context, now time.Time) ([]Bundle, error) {
	signer, err := i.signer()
	if err != nil {
		return nil, err
	}
	remaining, replaced := splitAuthorities(i.shared.Files[caFile])
	if replaced == "" {
		return nil, fmt.Errorf("this node trusts only one CA; start a replacement with pghad rotate ca, and install the bundles with pghad join; %w", errNotReady)
	}
	own, err := readCertificate(i.shared.Files[certFile])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", i.place.path(certFile), err)
	}
	const pending = "a certificate from the old CA is still used by %s; run pghad rotate certificates, and install the bundles with pghad join"
	if own.CheckSignatureFrom(signer.Cert) != nil {
		return nil, fmt.Errorf(pending+"; %w", i.cfg.Node, errNotReady)
	}
	independentOfOldCA := func(s server) bool {
		return s.ownCertificate() || s.cert.CheckSignatureFrom(signer.Cert) == nil
	}
	if err := i.checkNodes(ctx, independentOfOldCA, pending); err != nil {
		return nil, err
	}
	_, key, err := encode(signer.Pair)
	if err != nil {
		return nil, err
	}
	if !strings.Contains(i.retired, replaced) {
		i.retired += replaced
	}
	if err := i.place.replace(i.place.authorityFile(authorityRetired, i.retired)); err != nil {
		return nil, err
	}
	// This deletes the keys of the replaced CAs, so it comes after they are recorded as retired.
	if err := i.place.replace(i.place.authorityFile(authorityKey, key)); err != nil {
		return nil, err
	}
	i.shared.Files[caFile] = remaining
	i.shared.Modified[caFile] = now
	return i.issue(signer, i.Cluster.Nodes, now)
}

// checkNodes returns an error unless ok is true for all running servers of the cluster. The format
// describes the problem and receives the names of the nodes. A node that is down catches up with
// its next complete bundle.
func (i *Issuer) checkNodes(ctx context.Context, ok func(server) bool, format string) error {
	var behind []string
	for _, node := range i.Cluster.Nodes {
		for _, at := range endpointsOf(i.cfg, node, slices.Contains(i.Cluster.Store.Members, node.Name)) {
			if found, err := i.place.probe(ctx, at); err == nil && !ok(found) {
				behind = append(behind, node.Name)
				break
			}
		}
	}
	if len(behind) > 0 {
		return fmt.Errorf(format+"; %w", strings.Join(behind, ", "), errNotReady)
	}
	return ctx.Err()
}
