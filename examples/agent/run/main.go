// Command run runs the reference daemon on a real server, with etcd or ZooKeeper as its store. It
// starts and stops PostgreSQL with shell commands, and serves pghad's REST API.
//
//	go run ./examples/agent/run -name a -dir /var/lib/agent/a -password-file /etc/agent/password -create
//	curl -i http://127.0.0.1:8008/primary
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/metrics"
	"github.com/pghad/pghad/pg/pgctl"
)

var (
	clusterName = flag.String("cluster", "example", "name of the cluster")
	name        = flag.String("name", "", "name of this node")
	host        = flag.String("host", "127.0.0.1", "address at which other nodes reach this server")
	port        = flag.Int("port", 5432, "PostgreSQL port")
	create      = flag.Bool("create", false, "allow this node to create the cluster")
	singleNode  = flag.Bool("single-node", false, "let a new cluster serve without a replica")
	ttl         = flag.Duration("ttl", ha.DefaultTTL, "time after which the lock of a failed leader expires")
	etcdURL     = flag.String("etcd", "http://127.0.0.1:2379", "client URL of etcd")
	zookeeper   = flag.String("zookeeper", "", "host:port of ZooKeeper, to use instead of etcd")
	trusted     = flag.Bool("trusted-network", false, "allow a store without a login or TLS, and an API without TLS")
	dir         = flag.String("dir", "", "absolute path of the directory for the data and the node's state")
	httpAddress = flag.String("http", "", "listen address of the REST API (default: port 8008 of -host)")
	apiSecret   = flag.String("api-password-file", "", "file with the password of the API's user pghad (required for other hosts)")
	certFile    = flag.String("cert", "", "this node's certificate for the API (required for other hosts)")
	keyFile     = flag.String("key", "", "the key of that certificate")
	caFile      = flag.String("ca", "", "the CA that has signed the certificates of all nodes")
	secretFile  = flag.String("password-file", "", "file with the password of the replication role, the same on all nodes (required)")
	hba         = flag.String("hba", "host all all samenet scram-sha-256", "pg_hba.conf entry for clients")
	binDir      = flag.String("bin", "", "directory of the PostgreSQL binaries (default: search for them)")
	start       = flag.String("start", "", "shell command that starts the server, with {bin} and {data} as placeholders (default: pg_ctl)")
	stop        = flag.String("stop", "", "shell command for a fast shutdown (default: pg_ctl)")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run() error {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()

	server, err := newServer()
	if err != nil {
		return err
	}
	defer server.Close() //nolint:errcheck // the agent has stopped the server by then
	store, err := openStore(ctx)
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // the agent has released its locks by then
	disk, err := ha.FileDisk(filepath.Join(*dir, "state"))
	if err != nil {
		return err
	}
	collector := metrics.NewCollector(*clusterName, *name)
	service, err := openAPI(ctx, collector)
	if err != nil {
		return err
	}
	defer service.Close()
	a, err := agent.New(agent.Config{
		Cluster:  *clusterName,
		Name:     *name,
		Host:     *host,
		Port:     *port,
		Create:   *create,
		Timing:   timing(),
		Store:    collector.Measure(store),
		Postgres: server,
		Disk:     disk,
		API:      service,
		Logger:   slog.Default(),

		SingleNode:     *singleNode,
		TrustedNetwork: *trusted,
	})
	if err != nil {
		return err
	}
	return a.Run(ctx)
}

func openAPI(ctx context.Context, collector *metrics.Collector) (*api.Service, error) {
	credentials := api.CredentialsConfig{CertFile: *certFile, KeyFile: *keyFile, CAFile: *caFile, TrustedNetwork: *trusted}
	if *apiSecret != "" {
		credentials.Username = "pghad"
		credentials.PasswordFile = *apiSecret
	}
	return api.Open(ctx, api.Config{
		Listen:      cmp.Or(*httpAddress, net.JoinHostPort(*host, "8008")),
		Credentials: credentials,
		Metrics:     collector,
		Timing:      timing(),
		Logger:      slog.Default(),
	})
}

func openStore(ctx context.Context) (dcs.Store, error) {
	if *zookeeper != "" {
		return zk.Open(ctx, zk.Config{Servers: []string{*zookeeper}})
	}
	return etcd.Open(ctx, etcd.Config{Endpoints: []string{*etcdURL}})
}

// timing shortens the intervals that would not fit into a short TTL.
func timing() ha.Timing {
	if *ttl >= ha.DefaultTTL {
		return ha.Timing{TTL: *ttl}
	}
	short := *ttl / 5
	return ha.Timing{TTL: *ttl, Margin: short, RenewEvery: short, Request: short, Observe: short}
}

// newServer returns a controller that starts and stops the server with external commands instead of
// running it as a child. The example uses pg_ctl; in production you might use a service manager.
func newServer() (*pgctl.Controller, error) {
	// Whoever has this password can copy the database, so it has no default.
	password, err := os.ReadFile(*secretFile)
	if err != nil {
		return nil, fmt.Errorf("could not read the replication password from -password-file: %w", err)
	}
	bin := *binDir
	if bin == "" {
		bin, err = pgctl.FindBinDir()
		if err != nil {
			return nil, err
		}
	}
	data := filepath.Join(*dir, "data")
	pgCtl := "{bin}/pg_ctl -D {data} "
	if os.Geteuid() == 0 {
		pgCtl = "runuser -u postgres -- " + pgCtl
	}
	placeholders := strings.NewReplacer("{bin}", bin, "{data}", data)
	shell := func(command string) []string {
		return []string{"/bin/sh", "-c", "exec " + placeholders.Replace(command)}
	}

	return pgctl.New(pgctl.Config{
		BinDir:              bin,
		DataDir:             data,
		StateDir:            filepath.Join(*dir, "server"),
		ListenHost:          *host,
		Port:                *port,
		ReplicationPassword: strings.TrimSpace(string(password)),
		HBA:                 []string{*hba},
		Commands: &pgctl.Commands{
			Start: shell(cmp.Or(*start, pgCtl+"-W -l /dev/null start")),
			Stop:  shell(cmp.Or(*stop, pgCtl+"-m fast stop")),
		},
	})
}
