package setup

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
)

// nodeFiles lists the files in a node's directory. The value is true if the file is private.
var nodeFiles = map[string]bool{
	"ca.crt": false, "node.crt": false, "node.key": true, "replication-password": true, "api-password": true,
	"store-ca.crt": false, "store.crt": false, "store.key": true, "store-password": true, // for an external store
	"database-password": true, // for the application role; only on the first node
}

// These files exist only on the first node, in a directory that only root can read. They are needed
// to issue certificates for more nodes.
const (
	authorityKey  = "authority/ca.key"
	authorityPlan = "authority/cluster.json"
)

// Options holds the inputs of New other than the cluster.
type Options struct {
	Place      Place
	Database   string            // the application database; the default is the cluster name
	StoreFiles map[string]string // contents of store-ca.crt, store.crt, store.key and store-password
	Now        time.Time
}

// New writes the files for the first node of a new cluster, which is the node whose address belongs
// to this host. The returned undo function removes the files.
func New(cluster Cluster, opts Options) (self Node, undo func(), err error) {
	if self, err = cluster.self(); err != nil {
		return self, nil, err
	}
	if err := cluster.complete(self); err != nil {
		return self, nil, err
	}
	signer, err := newAuthority(cluster.Name, opts.Now)
	if err != nil {
		return self, nil, err
	}
	files := map[string]string{
		"ca.crt": string(encodeCertificate(signer.cert)), "replication-password": password(), "api-password": password(), "database-password": password(),
	}
	maps.Copy(files, opts.StoreFiles)
	if err := signer.addCertificate(files, cluster, self, opts.Now); err != nil {
		return self, nil, err
	}
	key, err := encodeKey(signer.key)
	if err != nil {
		return self, nil, err
	}
	plan, err := json.MarshalIndent(cluster, "", "  ")
	if err != nil {
		return self, nil, fmt.Errorf("could not encode the cluster description: %w", err)
	}
	database := opts.Database
	if database == "" {
		database = cluster.database()
	}
	texts, err := opts.Place.files(templateData{&cluster, self, database, opts.Place, files})
	if err != nil {
		return self, nil, err
	}
	texts = slices.Insert(texts, len(texts)-1,
		fileSpec{path: opts.Place.path(authorityKey), content: key, private: true, root: true},
		fileSpec{path: opts.Place.path(authorityPlan), content: plan, private: true, root: true})
	undo, err = opts.Place.create(texts)
	return self, undo, err
}

// addCertificate issues a certificate for a node and adds it and its key to files.
func (a authority) addCertificate(files map[string]string, cluster Cluster, node Node, now time.Time) error {
	cert, key, err := a.issue(cluster.Name, node, now)
	files["node.crt"], files["node.key"] = string(cert), string(key)
	return err
}

// password returns a random password that never needs quoting.
func password() string { return rand.Text() }

// files returns a node's files. The configuration comes last, so that its existence implies that
// all the others were written.
func (p Place) files(of templateData) ([]fileSpec, error) {
	var texts []fileSpec
	for _, name := range slices.Sorted(maps.Keys(of.files)) {
		texts = append(texts, p.nodeFile(name, of.files[name]))
	}
	content, err := of.write()
	return append(texts, fileSpec{path: p.File, content: content, root: true}), err
}

func (p Place) nodeFile(name, content string) fileSpec {
	return fileSpec{path: p.path(name), content: []byte(strings.TrimRight(content, "\n") + "\n"), private: nodeFiles[name]}
}

// Bundle is a join bundle. It contains the node's private key and the cluster's passwords.
type Bundle struct {
	Format  int               `json:"format"` // currently 1
	Cluster Cluster           `json:"cluster"`
	Node    string            `json:"node"`
	Files   map[string]string `json:"files"` // keyed by the names in nodeFiles
}

// ReadBundle parses and validates a join bundle. Its error messages are meant to be appended to the
// file name.
func ReadBundle(data []byte) (Bundle, error) {
	var b Bundle
	if err := json.Unmarshal(data, &b); err != nil || b.Format == 0 {
		return b, errors.New("is not a join bundle; create one with pghad init or pghad bundle")
	}
	if b.Format != 1 {
		return b, fmt.Errorf("has unsupported format %d; install the version of pghad that created it", b.Format)
	}
	if _, err := b.Cluster.Find(b.Node); err != nil {
		return b, err
	}
	for name := range b.Files {
		if _, known := nodeFiles[name]; !known {
			return b, fmt.Errorf("contains an unexpected file %q", name)
		}
	}
	for _, name := range []string{"ca.crt", "node.crt", "node.key", "replication-password", "api-password"} {
		if b.Files[name] == "" {
			return b, fmt.Errorf("is incomplete: %s is missing", name)
		}
	}
	if _, err := readCertificate([]byte(b.Files["node.crt"])); err != nil {
		return b, fmt.Errorf("contains an invalid certificate: %w", err)
	}
	return b, nil
}

// NewBundle creates a join bundle with a new certificate and this node's current passwords. It must
// run on the host that has the CA key. node.Address is required for a new or moved node, and may be
// empty for a known one.
func NewBundle(place Place, node Node, now time.Time) ([]byte, error) {
	key, err := os.ReadFile(place.path(authorityKey))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s is missing; create bundles on the host where pghad init was run, or on the host that the directory %s was moved to", place.path(authorityKey), filepath.Dir(place.path(authorityKey)))
	}
	if err != nil {
		return nil, err
	}
	plan, err := os.ReadFile(place.path(authorityPlan))
	if err != nil {
		return nil, err
	}
	var cluster Cluster
	if err := json.Unmarshal(plan, &cluster); err != nil {
		return nil, fmt.Errorf("%s: %w", place.path(authorityPlan), err)
	}
	if node.Address != "" {
		if err := cluster.Add(node); err != nil {
			return nil, err
		}
	} else if known, err := cluster.Find(node.Name); err != nil {
		return nil, fmt.Errorf("%w; specify %s=ADDRESS to add a new node", err, node.Name)
	} else {
		node = known
	}
	files := map[string]string{}
	for name := range nodeFiles {
		content, err := os.ReadFile(place.path(name))
		switch {
		case errors.Is(err, fs.ErrNotExist) || name == "database-password":
		case err != nil:
			return nil, err
		default:
			files[name] = string(content)
		}
	}
	signer, err := readAuthority([]byte(files["ca.crt"]), key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", place.path(authorityKey), err)
	}
	if err := signer.addCertificate(files, cluster, node, now); err != nil {
		return nil, err
	}
	bundle, err := json.MarshalIndent(Bundle{1, cluster, node.Name, files}, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("could not encode the join bundle: %w", err)
	}
	if plan, err = json.MarshalIndent(cluster, "", "  "); err != nil {
		return nil, fmt.Errorf("could not encode the cluster description: %w", err)
	}
	return append(bundle, '\n'), place.replace(fileSpec{path: place.path(authorityPlan), content: plan, private: true, root: true})
}

// Joined is the outcome of Join.
type Joined int

// These are the outcomes of Join.
const (
	JoinedNew     Joined = iota // all files of a new node were written
	JoinedRenewed               // the node's certificate was renewed
	JoinedBefore                // the node had already joined; nothing was changed
)

// Join writes a node's files from its bundle. If the node is already set up, Join only installs the
// bundle's certificate, provided that it is newer than the current certificate. The returned undo
// function removes the files of a new node.
func Join(b Bundle, place Place) (done Joined, undo func(), err error) {
	node, err := b.Cluster.Find(b.Node)
	if err != nil {
		return 0, nil, err
	}
	if !isLocal(node.Address) {
		return 0, nil, fmt.Errorf("the bundle is for node %s at %s, but this host does not have that address", node.Name, node.Address)
	}
	if _, err := os.Stat(place.File); err == nil {
		done, err := b.renew(place)
		return done, func() {}, err
	}
	texts, err := place.files(templateData{&b.Cluster, node, "", place, b.Files})
	if err != nil {
		return 0, nil, err
	}
	undo, err = place.create(texts)
	return JoinedNew, undo, err
}

// renew installs the bundle's certificate on an existing node if it is newer than the current one.
func (b Bundle) renew(place Place) (Joined, error) {
	there, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil {
		return 0, err
	}
	if there.Cluster != b.Cluster.Name || there.Node != b.Node {
		return 0, fmt.Errorf("%s %w for node %s of cluster %s, but the bundle is for node %s of cluster %s; nothing was changed",
			place.File, ErrExists, there.Node, there.Cluster, b.Node, b.Cluster.Name)
	}
	old, err := os.ReadFile(place.path("node.crt"))
	if err != nil {
		return 0, fmt.Errorf("%s was not created by pghad join, so you must replace the certificates that it refers to manually: %w", place.File, err)
	}
	before, err := readCertificate(old)
	if err != nil {
		return 0, fmt.Errorf("%s: %w", place.path("node.crt"), err)
	}
	after, err := readCertificate([]byte(b.Files["node.crt"]))
	if err != nil {
		return 0, err
	}
	if !after.NotBefore.After(before.NotBefore) {
		return JoinedBefore, nil
	}
	for _, name := range []string{"ca.crt", "node.key", "node.crt"} {
		if err := place.replace(place.nodeFile(name, b.Files[name])); err != nil {
			return 0, err
		}
	}
	return JoinedRenewed, nil
}
