package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/stored"
)

// Issuer creates join bundles from the files and settings of the local node.
type Issuer struct {
	// Cluster is the description that goes into the bundles. Save stores changes to it.
	Cluster Cluster

	place   Place
	cfg     *config.Config
	shared  Bundle // the content that all complete bundles have in common
	keys    string // the CA keys; empty unless this is the CA host
	retired string
	// endorsement is the signature of the operator's CA, if init was given one.
	endorsement string
	revoked     certs.Revocations
	records     stored.Cluster // empty if they are unknown
}

// OpenIssuer reads the files of the local node. On a host without the cluster description, it
// derives one from the configuration, which names only this node and the embedded etcd members.
func OpenIssuer(place Place) (*Issuer, error) {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return nil, err
	}
	i := &Issuer{place: place, cfg: cfg, shared: Bundle{
		Format: formatComplete, Files: map[string]string{}, Modified: map[string]time.Time{},
		Settings: cfg.SharedSettings(), Sized: len(cfg.Postgres.Defaults) > 0,
	}}
	if cfg.Initdb.Locale != "" && cfg.Initdb.Locale != "C" {
		i.shared.Needs.Locales = []string{cfg.Initdb.Locale}
	}
	i.shared.Needs.Limits = place.InheritedLimits()
	for name := range nodeFiles {
		content, modified, err := place.read(name)
		if err != nil {
			return nil, err
		}
		if content != "" {
			i.shared.Files[name] = content
			i.shared.Modified[name] = modified
		}
	}
	if _, err := readCertificate(i.shared.Files[caFile]); err != nil {
		return nil, fmt.Errorf("%s: %w; this command requires a node that was created by pghad init or pghad join", place.path(caFile), err)
	}
	var plan string
	contents := map[string]*string{authorityKey: &i.keys, authorityRetired: &i.retired, authorityEndorsement: &i.endorsement, authorityPlan: &plan}
	for name, content := range contents {
		if *content, _, err = place.read(name); err != nil {
			return nil, err
		}
	}
	i.revoked, _ = certs.ReadRevocations(cfg.Postgres.StateDir) // It matters only if the store is unavailable too.
	i.shared.Authorities = i.shared.Files[caFile] + i.retired
	if plan == "" {
		i.Cluster = describe(cfg)
	} else if err := json.Unmarshal([]byte(plan), &i.Cluster); err != nil {
		return nil, fmt.Errorf("invalid cluster description %s: %w", place.path(authorityPlan), err)
	}
	return i, nil
}

// read returns the content and modification time of a file in the node's directory. The content is
// empty if the file does not exist.
func (p Place) read(name string) (content string, modified time.Time, err error) {
	err = osuser.AsRoot(func() error {
		info, err := os.Stat(p.path(name))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil {
			modified = info.ModTime()
			content, err = readFile(p.path(name))
		}
		return err
	})
	return content, modified, err
}

// describe derives a cluster description from a node's configuration.
func describe(cfg *config.Config) Cluster {
	d := cfg.DCS
	c := Cluster{Name: cfg.Cluster, Store: Store{
		Type:      d.Type,
		Endpoints: d.Endpoints,
		Chroot:    d.Chroot,
		Bucket:    d.Bucket,
		Table:     d.Table,
		Username:  d.Username,
	}}
	for _, name := range slices.Sorted(maps.Keys(d.Embedded.Members)) {
		if peer, err := url.Parse(d.Embedded.Members[name]); err == nil {
			c.Nodes = append(c.Nodes, Node{name, peer.Hostname()})
			c.Store.Members = append(c.Store.Members, name)
		}
	}
	if _, err := c.Find(cfg.Node); err != nil {
		host, _ := cfg.Postgres.Reached()
		c.Nodes = append(c.Nodes, Node{cfg.Node, host})
	}
	c.Inherited.VerifyCA = cfg.Postgres.Replication.SSLMode == "verify-ca"
	c.setWitness(cfg.Node, cfg.Witness.Enabled)
	c.setZone(cfg.Node, cfg.Zone)
	return c
}

// learn keeps the records, and makes new certificates succeed those that they revoke or show in use.
func (i *Issuer) learn(records stored.Cluster) {
	i.records = records
	i.revoked = clusterstate.Revocations(records, i.revoked, time.Now())
}

// Node returns the name of the local node.
func (i *Issuer) Node() string { return i.cfg.Node }

// replacingCA reports whether the local node still trusts a CA that is being replaced.
func (i *Issuer) replacingCA() bool {
	_, replaced := splitAuthorities(i.shared.Files[caFile])
	return replaced != ""
}

// expired reports whether the local node's certificate has expired.
func (i *Issuer) expired(now time.Time) bool {
	own, err := readCertificate(i.shared.Files[certFile])
	return err == nil && now.After(own.NotAfter)
}

// Save stores the cluster description next to the CA key.
func (i *Issuer) Save() error {
	plan, err := i.place.planFile(i.Cluster)
	if err != nil {
		return err
	}
	return i.place.replace(plan)
}

// errOnWitness keeps a witness from becoming the CA host. Its bundles would create database servers
// without the cluster's parameters, pg_hba.conf entries and archive command.
var errOnWitness = fmt.Errorf("a witness cannot issue certificates, because it lacks the settings that other nodes need; run this command on a database server; %w", errNotReady)

// signer returns the CA that issues certificates.
func (i *Issuer) signer() (authority, error) {
	path := i.place.path(authorityKey)
	if i.cfg.Witness.Enabled {
		return authority{}, errOnWitness
	}
	if i.keys == "" {
		return authority{}, fmt.Errorf("%s is missing; run this command on the host that has the directory %s, or replace a lost CA with pghad rotate ca", path, filepath.Dir(path))
	}
	signer, err := readAuthority(i.shared.Files[caFile], i.keys)
	if err != nil {
		return signer, fmt.Errorf("%s: %w; if the CA was replaced, run this command on the host that replaced it", path, err)
	}
	return signer.endorsedBy(i.endorsement), nil
}

// updateOtherSite is the step that follows a change of the CA or the passwords.
const updateOtherSite = "run sudo pghad site export here, and sudo pghad site import at the other site"

// Bundles returns a complete bundle with a new certificate for each of the given nodes of
// i.Cluster. While the CA is being replaced, it first verifies that all running nodes trust the new
// CA, because they would otherwise reject the certificates.
func (i *Issuer) Bundles(ctx context.Context, nodes []Node, now time.Time) ([]Bundle, error) {
	signer, err := i.signer()
	if err != nil {
		return nil, err
	}
	if i.replacingCA() {
		trustsNewCA := func(s server) bool { return s.trusts(signer.Cert) }
		if err := i.checkNodes(ctx, trustsNewCA, "the new CA is not trusted yet by %s; install the bundles from pghad rotate ca with pghad join"); err != nil {
			return nil, err
		}
		other, hosts := clusterstate.OtherSite(i.records)
		for _, host := range hosts {
			if found, err := i.place.probe(ctx, endpointsOf(i.cfg, Node{Address: host}, false)[0]); err == nil && !trustsNewCA(found) {
				return nil, fmt.Errorf("the new CA is not trusted yet by site %s; %s; %w", other, updateOtherSite, errNotReady)
			}
		}
	}
	return i.issue(signer, nodes, now)
}

func (i *Issuer) issue(signer authority, nodes []Node, now time.Time) ([]Bundle, error) {
	hasWitness := slices.ContainsFunc(i.Cluster.Nodes, func(n Node) bool { return i.Cluster.IsWitness(n.Name) })
	var bundles []Bundle
	for _, node := range nodes {
		b := i.shared
		b.Cluster = i.Cluster
		b.Node = node.Name
		b.Files = maps.Clone(b.Files)
		b.Modified = maps.Clone(b.Modified)
		if i.Cluster.Zones[node.Name] != "" || hasWitness {
			b.Format = formatTopology
		}
		if i.Cluster.IsWitness(node.Name) {
			b = b.forWitness()
			b.Format = formatWitness
		}
		b.Modified[certFile] = now
		b.Modified[keyFile] = now
		var err error
		if b.Files[certFile], b.Files[keyFile], err = signer.issue(&i.Cluster, node, i.revoked, now); err != nil {
			return nil, err
		}
		if err := b.check(); err != nil {
			return nil, fmt.Errorf("could not create a bundle from %s: %w", i.place.Dir(), err)
		}
		bundles = append(bundles, b)
	}
	return bundles, nil
}
