package entries_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/dcs/etcd"
	reference "github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/test/testbed"
	"github.com/pghad/pghad/pg/pgctl"
)

// programVariable makes the test binary run as an agent that embeds the library. Its last argument is
// then its configuration file.
const programVariable = "ENTRY_PROGRAM"

func TestMain(m *testing.M) {
	program := os.Getenv(programVariable)
	if program == "" {
		os.Exit(testbed.RunIsolated(m))
	}
	fmt.Fprintln(os.Stderr, runProgram(context.Background(), program, os.Args[len(os.Args)-1]))
	os.Exit(1)
}

// libraryConfig is the configuration file of the programs that use package ha.
type libraryConfig struct {
	Name   string   `json:"name"`
	Host   string   `json:"host"`
	BinDir string   `json:"bin_dir"`
	Store  []string `json:"store"`
}

func runProgram(ctx context.Context, program, file string) error {
	if program == "agent.Run" {
		return agent.Run(ctx, agent.Config{File: file})
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	var cfg libraryConfig
	if err := json.Unmarshal(text, &cfg); err != nil {
		return err
	}
	dir := filepath.Dir(file)
	logger := slog.New(slog.NewTextHandler(os.Stderr, nil))
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: cfg.Store})
	if err != nil {
		return err
	}
	server, err := pgctl.New(pgctl.Config{
		BinDir: cfg.BinDir, DataDir: dir + "/data", StateDir: dir + "/server", ListenHost: cfg.Host,
		ReplicationPassword: password, HBA: []string{clientRule},
	})
	if err != nil {
		return err
	}
	disk, err := ha.FileDisk(dir + "/agent")
	if err != nil {
		return err
	}
	if program == "ha.Instance" {
		instance, err := reference.New(reference.Config{
			Cluster: cluster, Name: cfg.Name, Host: cfg.Host, Port: 5432, Create: cfg.Name == first,
			Store: store, Postgres: server, Disk: disk, Logger: logger, TrustedNetwork: true,
		})
		if err != nil {
			return err
		}
		return instance.Run(ctx)
	}
	node, err := ha.NewNode(ha.NodeConfig{
		Cluster: cluster, Name: cfg.Name, Host: cfg.Host, Port: 5432, Bootstrap: cfg.Name == first,
		Store: store, Postgres: server, Disk: disk, Logger: logger, TrustedNetwork: true,
	})
	if err != nil {
		return err
	}
	return node.Run(ctx)
}
