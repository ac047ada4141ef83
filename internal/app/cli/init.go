package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/shellword"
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
		return place, setupError(err)
	}
	return place, nil
}

// initFlags holds the flags of init.
type initFlags struct {
	placeFlags
	existingFlags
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
		Short: "Create a cluster, empty or from the server on this host",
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
			"  sudo pghad init --cluster orders --nodes db1=10.0.0.11,db2=10.1.0.11 --witness w=10.2.0.11 \\\n" +
			"      --zones db1=east,db2=west,w=third",
		Args: cobra.NoArgs,
		RunE: a.command(func(cmd *cobra.Command) error {
			return a.runInit(cmd.Context(), flags)
		}),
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
	flags.addExisting(cmd)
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
	if !a.terminal() {
		requireFlags(cmd, "cluster", "nodes")
	}
	return cmd
}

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
		return &usageError{fmt.Errorf("--%s is required", flag)}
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
		return &outcomeError{code: ExitRefused, err: errors.New("no value entered; nothing was changed")}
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
		return cluster, &usageError{err}
	}
	if cluster.Store, err = setup.ParseStore(flags.store); err != nil {
		return cluster, &usageError{err}
	}
	cluster.Store.Username = flags.storeUser
	if err := cluster.AddWitnesses(flags.witnesses); err != nil {
		return cluster, &usageError{err}
	}
	if err := cluster.AssignZones(flags.zones); err != nil {
		return cluster, &usageError{err}
	}
	return cluster, nil
}

func (a *app) runInit(ctx context.Context, flags initFlags) error {
	if !flags.existing && flags.existingFlags != (existingFlags{yes: flags.yes}) {
		return &usageError{errors.New("--check, --server-ca and --replace-certificate require --existing")}
	}
	cluster, err := a.plan(ctx, flags)
	if err != nil {
		return err
	}
	files := map[string]string{}
	for name, path := range flags.storeFiles {
		if *path == "" {
			continue
		}
		if files[name], err = setup.ReadStoreFile(name, *path); err != nil {
			return setupError(err)
		}
	}
	self, err := cluster.Self()
	if err != nil { // On the witness's host, a.place would ask for PostgreSQL.
		return setupError(err)
	}
	place, err := a.place(flags.placeFlags)
	if err != nil {
		return err
	}
	options := setup.Options{
		Place:      place,
		Database:   flags.database,
		Locale:     flags.locale,
		StoreFiles: files,
		Now:        time.Now(),

		NoCommitModule: !flags.protectCommits,
		TrustedNetwork: flags.trustedNetwork,
	}
	if !flags.trustedNetwork && !setup.Completed(cluster, options) {
		if err := refuseExposedStore(ctx, cluster.Store, flags); err != nil {
			return err
		}
	}
	if flags.ssh {
		if err := a.checkSSH(ctx, place, flags.bundles, cluster.Nodes, self.Name); err != nil {
			return err
		}
	}
	switch {
	case flags.existing:
		return a.initExisting(ctx, cluster, self, options, flags)
	case !setup.Completed(cluster, options):
		return a.createCluster(ctx, cluster, options, flags)
	case flags.ssh:
		return a.joinOthers(ctx, cluster, place, flags, self)
	}
	a.sayf("cluster %s was already created with these arguments; nothing was changed; for another bundle, run pghad bundle NODE", cluster.Name)
	return nil
}

// remainingJoins returns the nodes whose bundles remain in their directory, and the commands that
// install them, so that a repeated init continues after a failure.
func remainingJoins(cluster setup.Cluster, place setup.Place, flags initFlags, self setup.Node) (nodes []setup.Node, commands []string) {
	for _, node := range cluster.Nodes {
		path := bundlePath(flags.bundles, node.Name)
		options := ""
		if _, err := osuser.Access(path, os.Lstat); node == self || errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if flags.dataDir != "" && !cluster.IsWitness(node.Name) {
			options += " --data-dir " + shellword.Quote(place.DataDir)
		}
		if flags.binDir != "" && !cluster.IsWitness(node.Name) {
			options += " --bin-dir " + shellword.Quote(place.BinDir)
		}
		nodes = append(nodes, node)
		commands = append(commands, joinCommand(node, path, self.Name, options))
	}
	return nodes, commands
}

// joinOthers installs the remaining bundles. The cluster can become healthy only after the last one.
func (a *app) joinOthers(ctx context.Context, cluster setup.Cluster, place setup.Place, flags initFlags, self setup.Node) error {
	nodes, commands := remainingJoins(cluster, place, flags, self)
	if err := a.installBundles(ctx, nodes, commands, nil); err != nil {
		return err
	}
	if place.Managed(ctx) { // Otherwise the operator has yet to start the nodes.
		if err := a.awaitNodes(ctx, place, cluster.Nodes); err != nil {
			return &outcomeError{code: ExitFailed, err: err}
		}
		a.sayf("all nodes of cluster %s are running", cluster.Name)
	}
	return a.print(nextSteps(place, nil))
}

// createCluster sets up and starts the first node, and writes the bundles of the others.
func (a *app) createCluster(ctx context.Context, cluster setup.Cluster, options setup.Options, flags initFlags) error {
	place := options.Place
	self, undo, err := setup.New(cluster, options)
	if err != nil {
		return setupError(err)
	}
	others := slices.DeleteFunc(slices.Clone(cluster.Nodes), func(n setup.Node) bool { return n == self })
	bundles, removeBundles, err := a.writeInitialBundles(ctx, place, flags.bundles, others, nil)
	if err != nil {
		undo()
		return err
	}
	if err := a.prepareFirstNode(ctx, place, cluster.Store.Type == config.StoreEmbedded); err != nil {
		removeBundles()
		undo()
		return err
	}
	a.sayf("configured node %s of cluster %s in %s; certificates and passwords are in %s", self.Name, cluster.Name, place.File, place.Dir())
	a.warnAboutZones(cluster, cluster.Layout())
	if osuser.Exposed(place.Dir()) {
		a.sayf("warning: the user %s can replace %s, which has the CA key; use a directory that only root can write", place.Owner.Name, place.Dir())
	}
	if err := a.startNode(ctx, place); err != nil {
		return err
	}
	if err := setup.MarkCompleted(cluster, options); err != nil {
		return setupError(err)
	}
	if flags.ssh {
		return a.joinOthers(ctx, cluster, place, flags, self)
	}
	err = a.print(nextSteps(place, joinCommands(others, bundles, "")))
	if err != nil || cluster.Store.Type == config.StoreEmbedded && len(others) > 0 { // embedded etcd cannot start until the other nodes join
		return err
	}
	return a.awaitCluster(ctx, defaultStartTimeout, place, cluster, self.Name)
}

// writeInitialBundles writes the bundles of a new cluster; see writeBundles. The needs argument is nil
// for an empty cluster.
func (a *app) writeInitialBundles(ctx context.Context, place setup.Place, dir string, nodes []setup.Node, needs func(setup.Node) setup.Needs) (paths []string, undo func(), err error) {
	issuer, err := setup.OpenIssuer(place)
	if err != nil {
		return nil, nil, setupError(err)
	}
	bundles, err := issuer.Bundles(ctx, nodes, time.Now())
	if err != nil {
		return nil, nil, setupError(err)
	}
	for i := range bundles {
		bundles[i].Initial = true
		if needs != nil {
			bundles[i].Needs = needs(nodes[i])
		}
	}
	return a.writeBundles(dir, bundles)
}

// nextSteps returns instructions for joining the other nodes and connecting an application.
func nextSteps(place setup.Place, commands []string) string {
	var text strings.Builder
	if len(commands) > 0 {
		text.WriteString("\nTo join the other nodes and delete their bundles, run:\n" + indented(commands))
	}
	file := ""
	if place.File != setup.DefaultFile {
		file = " -c " + shellword.Quote(place.File)
	}
	fmt.Fprintf(&text, "\nTo connect to the running cluster, for example from this host:\n  sudo pghad psql --app%s\n", file)
	fmt.Fprintf(&text, "\nTo print the URL for your application:\n  sudo pghad dsn --url --driver libpq%s\n", file)
	fmt.Fprintf(&text, "\nBack up %s to a safe place. It is needed to add nodes and renew certificates.\n", filepath.Join(place.Dir(), "authority"))
	return text.String()
}

// setupError assigns an exit code to an error from package setup: ExitRefused if the state of the
// host or cluster prevents the operation, ExitFailed for a disk failure, and otherwise ExitUsage.
func setupError(err error) error {
	if _, told := errors.AsType[*config.Error](err); told {
		return err
	}
	code := ExitUsage
	switch {
	case errors.Is(err, setup.ErrExists), errors.Is(err, setup.ErrNotReady), errors.Is(err, setup.ErrRunning):
		code = ExitRefused
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT),
		errors.Is(err, syscall.EIO), errors.Is(err, syscall.EBUSY):
		code = ExitFailed
	case errors.Is(err, fs.ErrPermission) && !osuser.Privileged():
		err = fmt.Errorf("%w; run the command as root, for example with sudo", err)
	}
	return &outcomeError{code: code, err: err}
}

// prepareFirstNode is like prepareNode, and also allows the node to create the cluster.
func (a *app) prepareFirstNode(ctx context.Context, place setup.Place, member bool) error {
	cfg, err := config.Load(config.Options{File: place.File})
	if err != nil {
		return err
	}
	// The permit comes first, because the check tries initdb only on a node that may run it.
	undo, notWritten := setup.WritePermit(cfg.Postgres.StateDir)
	// The check has the better explanation for an unusable directory.
	err = a.prepareNode(ctx, place, member)
	if err == nil && notWritten != nil {
		err = setupError(notWritten)
	}
	if err == nil {
		err = a.occupyNode(ctx, place, nil)
	}
	if err != nil {
		undo()
	}
	return err
}

// prepareNode checks that a newly configured node can run. It is called while the node's new files
// can still be removed after a failure. The member argument is true if the node runs an embedded
// etcd member.
func (a *app) prepareNode(ctx context.Context, place setup.Place, member bool) error {
	cfg, err := config.Load(config.Options{File: place.File}) // before any server is stopped
	if err != nil {
		return err
	}
	if err := checkAPIPort(ctx, cfg); err != nil { // The server of another cluster is not Debian's.
		return err
	}
	change, err := place.DisableDefaultServer(ctx, cfg.Postgres.Port)
	if err != nil {
		return &outcomeError{code: ExitRefused, err: err}
	}
	if change != "" {
		a.sayf("%s", change)
	}
	if err := checkServerPort(ctx, cfg); err != nil {
		return err
	}
	return a.checkNode(ctx, place, member)
}

// occupyNode calls occupy for a newly configured node, unless it is a witness.
func (a *app) occupyNode(ctx context.Context, place setup.Place, limits setup.Limits) error {
	cfg, err := config.Load(config.Options{File: place.File})
	if err != nil || cfg.Witness.Enabled {
		return err
	}
	return a.occupy(ctx, place, cfg.Postgres.DataDir, limits)
}

// occupy keeps other units from starting the data directory of a new node; see setup.Place.Occupy.
func (a *app) occupy(ctx context.Context, place setup.Place, dataDir string, limits setup.Limits) error {
	services, err := place.Occupy(ctx, dataDir, limits)
	for _, s := range services {
		a.sayf("added a drop-in to %s, so that it no longer starts PostgreSQL in %s", s.Unit, dataDir)
	}
	if err != nil {
		return &outcomeError{code: ExitRefused, err: err}
	}
	if !place.Managed(ctx) {
		return nil
	}
	unclear, err := place.UnclearUnits(ctx)
	for _, unit := range unclear {
		a.sayf("warning: "+setup.UnclearUnitWarning, unit, dataDir)
	}
	return err
}

// checkNode runs pghad check as the node's user.
func (a *app) checkNode(ctx context.Context, place setup.Place, member bool) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("could not locate the pghad binary: %w", err)
	}
	check := []string{program, "check", "-c", place.File}
	if member { // embedded etcd is not running yet, so do not wait long for it
		check = slices.Insert(check, 0, "PGHAD_TIMING_REQUEST=300ms")
	}
	var warnings strings.Builder
	err = place.Run(ctx, true, &warnings, "env", check...)
	if err == nil {
		return nil
	}
	a.sayf("%s%s", warnings.String(), strings.TrimPrefix(err.Error(), "pghad: "))
	code := ExitFailed
	if ended, is := errors.AsType[*exec.ExitError](err); is {
		code = ended.ExitCode()
	}
	return &outcomeError{code: code, err: errors.New("this node failed the preflight check; its new files were removed")}
}

// startNode starts the node with systemd, or prints the command to start it manually.
func (a *app) startNode(ctx context.Context, place setup.Place) error {
	if !place.Managed(ctx) {
		as := ""
		if osuser.Privileged() {
			as = "sudo -u " + place.Owner.Name + " "
		}
		a.sayf("this node is not managed by systemd; start it with: %spghad run -c %s", as, place.File)
		return nil
	}
	if err := place.Start(ctx); err != nil {
		return err
	}
	a.sayf("enabled and started pghad.service")
	if place.Run(ctx, false, io.Discard, "systemctl", "is-active", "--quiet", "firewalld.service") == nil {
		a.sayf("note: firewalld is running; the other nodes must reach the TCP ports 5432, 8008, 2379 and 2380 (see /usr/share/doc/pghad/docs/install.md)")
	}
	return nil
}
