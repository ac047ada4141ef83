package setup

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/certs"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/procfs"
)

// These are the files in a node's directory that the code refers to by name.
const (
	caFile              = "ca.crt"
	certFile            = "node.crt"
	keyFile             = "node.key"
	replicationPassword = "replication-password"
	apiPassword         = "api-password"
	databasePassword    = "database-password" // for the application role
	// serverCAFile holds the issuer of a converted server's own certificate. Only connections to
	// PostgreSQL trust it, through serverRootsFile, which combines it with caFile.
	serverCAFile    = "server-ca.crt"
	serverRootsFile = "server-roots.crt"
)

// nodeFiles lists the files in a node's directory. The value is true if the file is private.
var nodeFiles = map[string]bool{
	caFile:              false,
	certFile:            false,
	keyFile:             true,
	replicationPassword: true,
	apiPassword:         true,
	databasePassword:    true,
	serverCAFile:        false,

	// These are for an external store.
	"store-ca.crt":   false,
	"store.crt":      false,
	"store.key":      true,
	"store-password": true,
}

// These files exist only on the CA host, in a directory that only root can read. They are needed to
// issue certificates.
const (
	authorityKey     = "authority/ca.key"
	authorityPlan    = "authority/cluster.json"
	authorityRetired = "authority/retired.crt" // the CAs that have been replaced
	// authorityEndorsement has the result of authority.endorse.
	authorityEndorsement = "authority/endorsement.crt"
)

// Options holds the inputs of New other than the cluster.
type Options struct {
	Place      Place
	Database   string            // the application database; the default is the cluster name
	StoreFiles map[string]string // contents of store-ca.crt, store.crt, store.key and store-password
	Locale     string
	Now        time.Time

	// For an empty cluster, all of these are nil.
	Existing *Existing
	Source   Source
	Site     *Site // from pghad site add

	Settings    []config.Setting // for all nodes
	Credentials Credentials

	NoCommitModule bool // turns postgres.protect_commits off
	TrustedNetwork bool
}

// Existing describes the running server from which the first node creates the cluster.
type Existing struct {
	Listen            []string
	CertFile, KeyFile string // empty to use the node's certificate
	ServerCA          string // the issuer of CertFile, in PEM format
	Settings          []config.Setting
}

// New writes the files for the first node of a new cluster, which is the node whose address belongs
// to this host. The returned undo function removes the files.
func New(cluster Cluster, opts Options) (self Node, undo func(), err error) {
	if self, err = cluster.Self(); err != nil {
		return self, nil, err
	}
	_, undo, err = writeFirstNode(cluster, self, opts)
	return self, undo, err
}

// writeFirstNode implements New, and also returns the content of the node's files.
func writeFirstNode(cluster Cluster, self Node, opts Options) (own Bundle, undo func(), err error) {
	// This comes first, so that a site gets only the clients that the operator has named.
	settings, err := opts.initialSettings(cluster)
	if err != nil {
		return own, nil, err
	}
	if err := cluster.complete(self); err != nil {
		return own, nil, err
	}
	own = Bundle{Cluster: cluster, Node: self.Name, Settings: settings, Sized: opts.Existing == nil}
	if opts.Site != nil {
		own.Sized = opts.Site.New.Sized
	}
	signer, err := opts.firstAuthority(cluster.Name)
	if err != nil {
		return own, nil, err
	}
	trusted, key, err := encode(signer.Pair)
	if err != nil {
		return own, nil, err
	}
	plan, err := opts.Place.planFile(cluster)
	if err != nil {
		return own, nil, err
	}
	private := []fileSpec{opts.Place.authorityFile(authorityKey, key), plan}
	given := opts.Credentials
	if signer.endorsement != "" {
		private = append(private, opts.Place.authorityFile(authorityEndorsement, signer.endorsement))
	}
	own.Files = map[string]string{
		caFile:              trusted,
		replicationPassword: cmp.Or(given.ReplicationPassword, password()),
		apiPassword:         cmp.Or(given.APIPassword, password()),
	}
	if site := opts.Site; site != nil {
		own.Files[caFile] += site.Authorities
		maps.Copy(own.Files, site.Files)
	}
	// In existing data, the application's role already has a password.
	if given.DatabasePassword != "" || opts.Existing == nil && opts.Source == nil && opts.Site == nil {
		own.Files[databasePassword] = cmp.Or(given.DatabasePassword, password())
	}
	maps.Copy(own.Files, opts.StoreFiles)
	if own.Files[certFile], own.Files[keyFile], err = signer.issue(&cluster, self, certs.Revocations{}, opts.Now); err != nil {
		return own, nil, err
	}
	if existing := opts.Existing; existing != nil {
		own.existing = *existing
		if existing.ServerCA != "" {
			own.Files[serverCAFile] = existing.ServerCA
		}
	}
	specs, err := opts.Place.files(own, opts.Source == nil)
	if err != nil {
		return own, nil, err
	}
	if err := opts.Place.checkUnused(cluster.Name, time.Time{}); err != nil && opts.Existing == nil { // See CheckConvertible.
		return own, nil, err
	}
	undo, err = opts.Place.create(slices.Insert(specs, len(specs)-1, private...))
	return own, undo, err
}

// firstAuthority returns the CA of a new cluster.
func (o Options) firstAuthority(cluster string) (signer authority, err error) {
	if o.Site == nil {
		signer, err = newAuthority(cluster, o.Now)
	} else {
		signer, err = readAuthority(o.Site.New.CACert, o.Site.New.CAKey)
		signer.endorsement = o.Site.New.Endorsement
	}
	if given := o.Credentials; err == nil && given.CACert != "" {
		signer.endorsement, err = signer.endorse(given.CACert, given.CAKey, o.Now)
	}
	return signer, err
}

// initialSettings returns the settings that the first node's file has in addition to the template.
func (o Options) initialSettings(cluster Cluster) ([]config.Setting, error) {
	if reservedName(o.Database) {
		return nil, fmt.Errorf("invalid database name %q: the name is reserved or longer than 63 bytes; choose another name with --database", o.Database)
	}
	switch {
	case o.Existing != nil:
		return config.Override(o.Existing.Settings, o.givenSettings()), nil
	case o.Site != nil:
		return o.Site.settings(cluster, o.givenSettings()), nil
	case o.Source != nil: // If the command is killed and the agent is started, the rules are still unknown.
		return config.Override([]config.Setting{{Key: "postgres.hba"}}, o.Source.Settings(o.givenSettings())), nil
	}
	defaults := []config.Setting{
		{Key: "initdb.database", Value: cluster.database()},
		{Key: "initdb.locale", Value: cmp.Or(o.Locale, conf.DefaultLocale)},
	}
	return config.Override(defaults, o.givenSettings()), nil
}

// givenSettings returns the settings that the operator has chosen, in a file or with flags.
func (o Options) givenSettings() []config.Setting {
	var flags []config.Setting
	if o.Database != "" {
		flags = append(flags, config.Setting{Key: "initdb.database", Value: o.Database})
	}
	if o.NoCommitModule {
		flags = append(flags, config.Setting{Key: "postgres.protect_commits", Value: "false"})
	}
	if o.TrustedNetwork {
		flags = append(flags, config.Setting{Key: "trusted_network", Value: "true"})
	}
	return config.Override(o.Settings, flags)
}

// reservedName reports whether name cannot be used for both a database and a role.
func reservedName(name string) bool {
	return slices.Contains([]string{"postgres", "template0", "template1", "replicator", "public", "none"}, name) || strings.HasPrefix(name, "pg_") || len(name) > 63
}

// password returns a random password that never needs quoting.
func password() string { return rand.Text() }

// oneClusterPerHost is the hint for an operator who may be trying to add a second cluster.
const oneClusterPerHost = "pghad init and pghad join set up one cluster per host, on fixed ports, so for a second cluster use other hosts, " +
	`or see "Several clusters on one host" in /usr/share/doc/pghad/docs/manual-setup.md`

// checkUnused returns an error if the host has a node's configuration, or data from another
// cluster. That cluster would otherwise start with the passwords and certificates of the new one.
// Data that is newer than since is accepted, unless since is zero.
func (p Place) checkUnused(cluster string, since time.Time) error {
	if _, err := os.Lstat(p.File); err == nil {
		return fmt.Errorf("%s %w; nothing was changed; %s; %s", p.File, errExists, p.startOver(), oneClusterPerHost)
	}
	dir := p.dataDir(cluster)
	traces := []string{
		datadir.VersionPath(dir),
		dir + ".etcd/member",
		dir + ".pghad/" + statedir.StateFile,
		p.witnessDir(cluster) + "/etcd/member",
	}
	for _, path := range traces {
		if info, err := os.Stat(path); err == nil && (since.IsZero() || info.ModTime().Before(since)) {
			return fmt.Errorf("%s %w and contains data from before this cluster was created; nothing was changed; "+
				"rename %s, %[3]s.etcd and %[3]s.pghad, or choose another directory with --data-dir", filepath.Dir(path), errExists, dir)
		}
	}
	return nil
}

// files returns the files of a new node. The configuration comes last, so that its existence
// implies that all the others were written.
func (p Place) files(b Bundle, bootstrap bool) ([]fileSpec, error) {
	node, err := b.Cluster.Find(b.Node)
	if err != nil {
		return nil, err
	}
	var specs []fileSpec
	for _, name := range slices.Sorted(maps.Keys(b.Files)) {
		specs = append(specs, p.nodeFile(b, name))
	}
	if b.Files[serverCAFile] != "" {
		specs = append(specs, p.rootsFile(b.Files[caFile], b.Files[serverCAFile]))
	}
	settings := slices.Concat(p.settings(b), p.sizeSettings(b))
	text, err := templateData{&b.Cluster, node, bootstrap, b.existing, p, b.Files, settings}.write()
	return append(specs, fileSpec{path: p.File, content: text, mode: configMode, root: true}), err
}

// configMode is the mode of the configuration file. Its commands, parameters and access rules can
// contain credentials.
const configMode = 0o640

// settings returns the bundle's settings, and the setting that refers to the application's password.
func (p Place) settings(b Bundle) []config.Setting {
	if b.Files[databasePassword] == "" || !hasSetting(b.Settings, "initdb.database") {
		return b.Settings
	}
	return append(slices.Clone(b.Settings), config.Setting{Key: "initdb.password_file", Value: p.path(databasePassword)})
}

// sizeSettings returns postgres.defaults for this host. A node with another configuration file may
// share its host with others, so it keeps PostgreSQL's small defaults.
func (p Place) sizeSettings(b Bundle) (settings []config.Setting) {
	if !b.Sized || p.File != DefaultFile || b.Cluster.IsWitness(b.Node) {
		return nil
	}
	memory := procfs.Memory(os.DirFS("/"))
	if memory == 0 {
		return nil
	}
	if limit, err := strconv.ParseUint(p.Property(context.Background(), agentUnit, "MemoryMax"), 10, 64); err == nil {
		memory = min(memory, limit)
	}
	_, disk, _ := durable.Space(existingParent(p.dataDir(b.Cluster.Name))) // An unknown size gives the smallest value.
	defaults := config.SizeDefaults(memory, disk)
	for _, name := range slices.Sorted(maps.Keys(defaults)) {
		settings = append(settings, config.Setting{Key: "postgres.defaults", Entry: name, Value: defaults[name]})
	}
	return settings
}

func (p Place) rootsFile(own, other string) fileSpec {
	return fileSpec{path: p.path(serverRootsFile), content: strings.TrimSpace(own) + "\n" + other, mode: 0o644}
}

func hasSetting(settings []config.Setting, key string) bool {
	return slices.ContainsFunc(settings, func(s config.Setting) bool { return s.Key == key })
}

func (p Place) nodeFile(b Bundle, name string) fileSpec {
	content := strings.TrimRight(b.Files[name], "\n") + "\n"
	file := fileSpec{path: p.path(name), content: content, mode: 0o644, modified: b.Modified[name]}
	if nodeFiles[name] {
		file.mode = 0o600
	}
	return file
}

func (p Place) authorityFile(name, content string) fileSpec {
	return fileSpec{path: p.path(name), content: content, mode: 0o600, root: true}
}

func (p Place) planFile(cluster Cluster) (fileSpec, error) {
	plan, err := json.MarshalIndent(cluster, "", "  ")
	if err != nil {
		return fileSpec{}, fmt.Errorf("could not encode the cluster description: %w", err)
	}
	return p.authorityFile(authorityPlan, string(plan)), nil
}
