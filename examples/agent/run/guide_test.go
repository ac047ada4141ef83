package main

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"

	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/ha/metrics"
	"github.com/pghad/pghad/pg/pgctl"
)

// runNode is the shortest program around the agent. Its context ends on SIGTERM.
func runNode(ctx context.Context, name, host, password string, login *tls.Config) error {
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{"https://10.0.0.9:2379"}, TLS: login})
	if err != nil {
		return err
	}
	defer store.Close()
	server, err := pgctl.New(pgctl.Config{
		DataDir:             "/var/lib/agent/data",
		StateDir:            "/var/lib/agent/server",
		ListenHost:          host,
		Port:                5432,
		ReplicationPassword: password,
		HBA:                 []string{"host all all samenet scram-sha-256"},
	})
	if err != nil {
		return err
	}
	defer server.Close()
	disk, err := ha.FileDisk("/var/lib/agent/state")
	if err != nil {
		return err
	}
	service, err := api.Open(ctx, api.Config{
		Listen: net.JoinHostPort(host, "8008"),
		Credentials: api.CredentialsConfig{
			CertFile: "/etc/agent/node.crt", KeyFile: "/etc/agent/node.key", CAFile: "/etc/agent/ca.crt",
			Username: "pghad", PasswordFile: "/etc/agent/api-password",
		},
		Metrics: metrics.NewCollector("orders", name),
	})
	if err != nil {
		return err
	}
	defer service.Close()
	a, err := agent.New(agent.Config{
		Cluster: "orders", Name: name, Host: host, Port: 5432, Create: name == "db1",
		Store: store, Postgres: server, Disk: disk, API: service, Logger: slog.Default(),
	})
	if err != nil {
		return err
	}
	return a.Run(ctx)
}

// This file only verifies that the first program in docs/library.md compiles.
var _ = runNode
