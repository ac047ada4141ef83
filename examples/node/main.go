// Command node shows how to embed a node of a highly available PostgreSQL cluster in your own
// program. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/metrics"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg/pgctl"
)

func main() {
	var n node
	flag.StringVar(&n.name, "name", "a", "name of the node")
	flag.StringVar(&n.dir, "dir", "", "directory for the node's data and state")
	flag.IntVar(&n.port, "port", 5441, "PostgreSQL port")
	flag.StringVar(&n.etcd, "etcd", "http://127.0.0.1:2379", "client URL of etcd")
	flag.StringVar(&n.passwordFile, "password-file", "", "file with the password of the replication role, the same on all nodes (required)")
	flag.BoolVar(&n.create, "create", false, "allow this node to create the cluster")
	flag.IntVar(&n.awake, "awake", 0, "block failovers before this hour of the day")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := n.run(ctx); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:gocritic // skipping the deferred stop is harmless
	}
}

type node struct {
	name, dir, etcd string
	passwordFile    string
	port            int
	create          bool
	awake           int
}

// policy returns the program's custom rules. ha.Node handles everything else.
func (n node) policy() ha.Policy {
	return ha.Policy{Failover: func(record.Cluster) string {
		if time.Now().Hour() < n.awake {
			return fmt.Sprintf("failover is disabled before %d:00", n.awake)
		}
		return ""
	}}
}

func (n node) run(ctx context.Context) (err error) {
	password, err := os.ReadFile(n.passwordFile)
	if err != nil {
		return fmt.Errorf("could not read the replication password from -password-file: %w", err)
	}
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{n.etcd}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	server, err := pgctl.New(pgctl.Config{
		Name: n.name, DataDir: filepath.Join(n.dir, "data"), StateDir: filepath.Join(n.dir, "state"), ListenHost: "127.0.0.1", Port: n.port,
		ReplicationPassword: strings.TrimSpace(string(password)), HBA: []string{"host all all 127.0.0.1/32 scram-sha-256"},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	disk, err := ha.FileDisk(filepath.Join(n.dir, "agent"))
	if err != nil {
		return err
	}
	// The other nodes learn the free port from the store.
	service, err := api.Open(ctx, api.Config{Listen: "127.0.0.1:0", Metrics: metrics.NewCollector("example", n.name)})
	if err != nil {
		return err
	}
	defer service.Close()
	node, err := ha.NewNode(ha.NodeConfig{
		Cluster: "example", Name: n.name, Store: store, Postgres: server, Disk: disk, Host: "127.0.0.1", Port: n.port,
		API: service, Bootstrap: n.create, Logger: slog.Default(), Policy: n.policy(),
	})
	if err != nil {
		return err
	}
	return node.Run(ctx)
}
