package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/recovery"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/task"
)

// placeFlags specify the locations of a new node's files.
type placeFlags struct{ file, dataDir, binDir string }

func (f *placeFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.file, "config", "c", setup.DefaultFile, "configuration `FILE` to create; certificates and passwords go in a directory next to it, such as /etc/pghad")
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", "PostgreSQL data `DIRECTORY`; defaults to a directory named after the cluster in the home of the postgres user; a witness keeps its WAL and state there")
	cmd.Flags().StringVar(&f.binDir, "bin-dir", "", "`DIRECTORY` of the PostgreSQL binaries, if pghad should not search for them; {major} stands for the major version")
}

// place returns the location of the node that init or join sets up.
func (a *app) place(f placeFlags) (setup.Place, error) {
	if _, err := os.Lstat(f.file); err != nil {
		if err := a.leaveRootForNewNode(); err != nil {
			return setup.Place{}, err
		}
	}
	place, err := setup.NewPlace(f.file, f.dataDir)
	if err == nil && f.binDir != "" {
		place.BinDir, err = filepath.Abs(f.binDir)
	}
	if err != nil {
		return place, setup.WithExitCode(err)
	}
	return place, nil
}

// installer returns the Installer for the node at a place.
func (a *app) installer(place setup.Place) *setup.Installer {
	return &setup.Installer{
		UI:      ui{app: a},
		Place:   place,
		Inspect: a.inspector(place.File),
		In:      a.In,
		Err:     a.Err,
		Env:     a.Env,
	}
}

// initFlags holds the flags of init.
type initFlags struct {
	placeFlags
	existingFlags
	fromBackupFlags
	settings, fromSite                string
	credentials                       setup.Credentials // the paths of the files
	locale                            string
	cluster, store, database, bundles string
	nodes, witnesses, zones, clients  []string
	ssh                               bool
	storeUser                         string
	storeFiles                        map[string]*string // source path by destination file name
	protectCommits, trustedNetwork    bool
}

func (a *app) initCluster() *cobra.Command {
	flags := initFlags{storeFiles: map[string]*string{}}
	cmd := &cobra.Command{
		Use:   "init",
		Short: "Create a cluster: empty, from a server or a backup, or as a second site",
		Long: `init generates everything that a new cluster needs: a certificate authority (CA), a
certificate for each node, passwords, and a configuration file. It starts this node
and writes a join bundle, NODE.bundle, for each other node. Copy each bundle to its
host over a secure channel, run pghad join there, and then delete the bundle, because
it contains the node's private key and the cluster's passwords. With --ssh, init does
that itself, and also applies --data-dir and --bin-dir to the other database servers.

init enables pghad.service at boot. If the empty server of Debian's PostgreSQL package
uses the port, init stops and disables that server. Any other unit that would start the
node's data directory gets a drop-in that keeps it from doing so. If logrotate does not
cover PostgreSQL's log yet, init writes /etc/logrotate.d/pghad-node.

The cluster is created with one application database and a role that owns it.
pghad dsn prints the connection string. init creates one cluster per host, on the
standard ports. Further clusters on the same hosts need hand-written configurations.

With --existing, the cluster is instead created from the server that is running on this
host; --data-dir selects one of several. init checks all hosts, for which it starts a
scratch server in a temporary unit, shows what will change, and prompts. It keeps the
server's old service from starting it, restarts PostgreSQL once, and rewrites
postgresql.conf, postgresql.auto.conf, pg_hba.conf and Debian's start.conf. If the command
fails or is interrupted, the database keeps running, and the same command continues.

With --from-backup, the cluster is created from a base backup and its WAL archive, which
are recovered to their end unless you specify a target. The commands that read them come
from --settings, and the other settings from the backup. init shows the access rules, their
age and the settings that it cannot restore, and prompts. Subscriptions are disabled. The
output is also written to restore.log in the state directory.

With --from-site, the cluster is a second site of the one in which pghad site add has
written the file, and gets its settings. --settings replaces any of them, and --clients
adds access rules. init does not wait for the nodes to clone the data.

With only two database servers, add a small third host with --witness. It stores only
WAL and needs no PostgreSQL. With --zones, every commit is stored in two zones, and a
cluster in three zones survives the loss of any one.

init prompts for any required value that is not given as a flag. It refuses a host that
already belongs to another cluster. The CA key is stored in /etc/pghad/authority,
readable only by root. pghad bundle needs it to add nodes and renew certificates.
Repeating a successful init with the same arguments changes nothing.
To start over after a mistake, run pghad reset.`,
		Example: "  sudo pghad init --ssh --cluster orders --nodes n1=10.0.0.11,n2=10.0.0.12,n3=10.0.0.13\n" +
			"  sudo pghad init --existing --ssh --cluster orders --nodes n1=10.0.0.11,n2=10.0.0.12,n3=10.0.0.13\n" +
			"  sudo pghad init --from-backup --settings backup.yaml --old-cluster-gone --ssh --cluster orders \\\n" +
			"      --nodes n1=10.0.0.11,n2=10.0.0.12,n3=10.0.0.13\n" +
			"  sudo pghad init --from-site orders-west.site --ssh --nodes w1=10.2.0.11,w2=10.2.0.12,w3=10.2.0.13\n" +
			"  sudo pghad init --cluster orders --nodes db1=10.0.0.11,db2=10.1.0.11 --witness w=10.2.0.11 \\\n" +
			"      --zones db1=east,db2=west,w=third",
		Args: cobra.NoArgs,
	}
	flags.add(cmd)
	addSSHFlag(cmd, &flags.ssh)
	set := cmd.Flags()
	set.StringVar(&flags.cluster, "cluster", "", "cluster `NAME`")
	set.StringSliceVar(&flags.nodes, "nodes", nil, "`NODES` and their addresses, including this host, such as n1=10.0.0.11,n2=10.0.0.12,n3=10.0.0.13")
	set.StringSliceVar(&flags.witnesses, "witness", nil, "additional `NODE` that stores only WAL and never becomes the primary, such as w=10.0.0.13")
	set.StringSliceVar(&flags.zones, "zones", nil, "`ZONES` of all nodes, such as n1=east,n2=west,w=third")
	set.StringVar(&flags.store, "store", "", "`STORE` for the cluster state: embedded (etcd run by the nodes), https://HOST:2379 (etcd), zookeeper://HOST:2181, consul, s3://BUCKET or dynamodb://TABLE (default embedded)")
	set.StringVar(&flags.database, "database", "", "`NAME` of the initial database and its owner; defaults to the cluster name, or app if that name is reserved")
	set.StringVar(&flags.locale, "locale", "", "`LOCALE` of the new cluster, which must be installed on every database server (default C.UTF-8)")
	set.BoolVar(&flags.protectCommits, "protect-commits", true, "value of postgres.protect_commits; with false, the cluster needs no PostgreSQL module, and a failover can lose canceled commits")
	addTrustedNetworkFlag(cmd, &flags.trustedNetwork)
	set.StringSliceVar(&flags.clients, "clients", nil, "`NETWORKS` that applications connect from, such as 10.0.0.0/24; defaults to each node's own networks")
	set.StringVar(&flags.bundles, "bundles", ".", "`DIRECTORY` for the join bundles")
	set.StringVar(&flags.storeUser, "store-username", "", "user `NAME` for a store that requires authentication")
	for _, file := range []struct{ flag, name, help string }{
		{"store-password", "store-password", "`FILE` with the store user's password"},
		{"store-ca", "store-ca.crt", "`FILE` with the CA certificate that verifies the store"},
		{"store-cert", "store.crt", "`FILE` with the nodes' client certificate for the store"},
		{"store-key", "store.key", "`FILE` with the private key for --store-cert"},
	} {
		flags.storeFiles[file.name] = set.String(file.flag, "", file.help)
	}
	set.StringVar(&flags.settings, "settings", "", "`FILE` with settings for all nodes, such as the archive and backup commands, in the syntax of pghad.yaml")
	set.StringVar(&flags.credentials.CACert, "ca-cert", "", "`FILE` with the certificate of a CA that the clients already trust, and any intermediate CAs above it")
	set.StringVar(&flags.credentials.CAKey, "ca-key", "", "`FILE` with the private key for --ca-cert, which signs the cluster's own CA and is not stored")
	set.StringVar(&flags.credentials.ReplicationPassword, "replication-password", "", "`FILE` with the password of the replication role, instead of a generated one")
	set.StringVar(&flags.credentials.APIPassword, "api-password", "", "`FILE` with the password of the REST API, instead of a generated one")
	set.StringVar(&flags.credentials.DatabasePassword, "database-password", "", "`FILE` with the password of the application's role; with --from-backup, the one that the role already has")
	cmd.MarkFlagsRequiredTogether("ca-cert", "ca-key")
	flags.addExisting(cmd)
	flags.addFromBackup(cmd)
	set.StringVar(&flags.fromSite, "from-site", "", "create a second site from this `FILE`, which pghad site add has written")
	for _, other := range []string{"existing", "from-backup", "database", "locale", "replication-password"} {
		cmd.MarkFlagsMutuallyExclusive("from-site", other)
	}
	if !a.terminal() {
		requireFlags(cmd, "nodes")
	}
	return a.changes(cmd, func(ctx context.Context, _ []string) (*initResult, error) { return a.runInit(ctx, flags) })
}

// initResult is the output of init -o json. The JSON format is stable.
type initResult struct {
	task.Change
	Restored *recovery.Report `json:"restored,omitempty"` // only from the run that has restored a backup
}

// Text is empty, because init prints the next steps as soon as they are known.
func (*initResult) Text() string { return "" }

// prompt asks for a value that no flag provided. Without a terminal, it uses the default, or fails
// if there is none.
func (a *app) prompt(ctx context.Context, in *bufio.Reader, value *string, flag, question, defaultValue string) error {
	switch {
	case *value != "":
		return nil
	case !a.terminal() && defaultValue != "":
		*value = defaultValue
		return nil
	case !a.terminal():
		return task.Usage(fmt.Errorf("--%s is required", flag))
	}
	fmt.Fprint(a.Err, question+": ")
	answer := make(chan string, 1)
	go func() { // may run until the process exits, because a terminal read cannot be canceled
		line, _ := in.ReadString('\n')
		answer <- strings.TrimSpace(line)
	}()
	select {
	case line := <-answer:
		*value = cmp.Or(line, defaultValue)
	case <-ctx.Done():
		a.sayf("")
	}
	if *value == "" {
		return task.Refused(errors.New("no value entered; nothing was changed"))
	}
	return nil
}

// plan builds the description of the new cluster from the flags and the user's answers to prompts.
func (a *app) plan(ctx context.Context, flags initFlags) (cluster setup.Cluster, err error) {
	// The store is optional, so a command line with all required flags runs without a prompt.
	if flags.cluster != "" && len(flags.nodes) > 0 {
		flags.store = cmp.Or(flags.store, config.StoreEmbedded)
	}
	in := bufio.NewReader(a.In)
	if err := a.prompt(ctx, in, &flags.cluster, "cluster", "Cluster name", ""); err != nil {
		return cluster, err
	}
	nodes := strings.Join(flags.nodes, ",")
	if err := a.prompt(ctx, in, &nodes, "nodes", "Nodes and their addresses, such as n1=10.0.0.11,n2=10.0.0.12,n3=10.0.0.13", ""); err != nil {
		return cluster, err
	}
	if err := a.prompt(ctx, in, &flags.store, "store", "Store: embedded, or the URL of an etcd, ZooKeeper or other store [embedded]", config.StoreEmbedded); err != nil {
		return cluster, err
	}
	cluster = setup.Cluster{Name: flags.cluster, Clients: flags.clients}
	if cluster.Nodes, err = setup.ParseNodes(nodes); err != nil {
		return cluster, task.Usage(err)
	}
	if cluster.Store, err = setup.ParseStore(flags.store); err != nil {
		return cluster, task.Usage(err)
	}
	cluster.Store.Username = flags.storeUser
	if err := cluster.AddWitnesses(flags.witnesses); err != nil {
		return cluster, task.Usage(err)
	}
	if err := cluster.AssignZones(flags.zones); err != nil {
		return cluster, task.Usage(err)
	}
	return cluster, nil
}

func (a *app) runInit(ctx context.Context, flags initFlags) (*initResult, error) {
	if !flags.existing && flags.existingFlags != (existingFlags{yes: flags.yes}) {
		return nil, task.Usage(errors.New("--check, --server-ca and --replace-certificate require --existing"))
	}
	settings, err := readSettings(flags.settings)
	if err != nil {
		return nil, err
	}
	backup, err := a.backupSource(flags, settings)
	if err != nil {
		return nil, err
	}
	site, err := readNewSite(flags.fromSite)
	if err != nil {
		return nil, err
	}
	if site != nil {
		flags.cluster = cmp.Or(flags.cluster, site.New.Cluster)
	}
	cluster, err := a.plan(ctx, flags)
	if err != nil {
		return nil, err
	}
	options, storePaths, err := flags.options(settings)
	if err != nil {
		return nil, setup.WithExitCode(err)
	}
	if backup != nil {
		options.Source = backup
	}
	if site != nil {
		options.Site = site
		if err := site.Adopt(&cluster); err != nil {
			return nil, task.Usage(err)
		}
	}
	self, err := cluster.Self()
	if err != nil { // On the witness's host, a.place would ask for PostgreSQL.
		return nil, setup.WithExitCode(err)
	}
	if options.Place, err = a.place(flags.placeFlags); err != nil {
		return nil, err
	}
	installer := a.installer(options.Place)
	installer.BundleDir = flags.bundles
	installer.SSH = flags.ssh
	if err := installer.CheckInit(ctx, cluster, self, options, storePaths); err != nil {
		return nil, err
	}
	result := &initResult{}
	if flags.existing {
		result.Changed, err = a.initExisting(ctx, cluster, self, options, flags)
	} else {
		result.Changed, err = installer.Init(ctx, cluster, self, options)
	}
	if err != nil {
		return nil, err
	}
	if backup != nil {
		result.Restored = backup.Report
	}
	return result, nil
}

// options reads the files that the flags name. It also returns the source path of each file in
// Options.StoreFiles. The settings may be nil.
func (f initFlags) options(settings *config.Config) (options setup.Options, storePaths map[string]string, err error) {
	options = setup.Options{
		Database:   f.database,
		Locale:     f.locale,
		StoreFiles: map[string]string{},
		Now:        time.Now(),

		NoCommitModule: !f.protectCommits,
		TrustedNetwork: f.trustedNetwork,
	}
	if settings != nil {
		options.Settings = settings.SharedSettings()
		options.TrustedNetwork = f.trustedNetwork || settings.TrustedNetwork
		if len(f.clients) > 0 && (config.Setting{Key: "postgres.hba"}).In(options.Settings) {
			return options, nil, errors.New("--clients cannot be combined with postgres.hba in --settings")
		}
	}
	storePaths = map[string]string{}
	for name, path := range f.storeFiles {
		if *path == "" {
			continue
		}
		storePaths[name] = *path
		if options.StoreFiles[name], err = setup.ReadStoreFile(name, *path); err != nil {
			return options, nil, err
		}
	}
	options.Credentials, err = setup.ReadCredentials(f.credentials)
	return options, storePaths, err
}
