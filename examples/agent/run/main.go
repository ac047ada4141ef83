// Command run runs the example agent with etcd as its store. It controls PostgreSQL through shell
// commands and serves health checks over HTTP.
//
//	go run ./examples/agent/run -name a -etcd http://127.0.0.1:2379 -dir /var/lib/agent/a -port 5432 -http 127.0.0.1:8008 -create
//	curl -i http://127.0.0.1:8008/role
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/examples/agent"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/pg/pgctl"
)

// options holds the command-line flags.
type options struct {
	agent    agent.Config
	etcd     string
	dir      string
	http     string
	password string
	hba      string
	binDir   string
	start    string
	stop     string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, parse()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:gocritic // skipping the deferred stop is harmless
	}
}

func parse() options {
	var o options
	flag.StringVar(&o.agent.Cluster, "cluster", "example", "name of the cluster")
	flag.StringVar(&o.agent.Name, "name", "", "name of this node")
	flag.StringVar(&o.agent.Host, "host", "127.0.0.1", "address at which other nodes reach this server")
	flag.IntVar(&o.agent.Port, "port", 5432, "PostgreSQL port")
	flag.BoolVar(&o.agent.Create, "create", false, "allow this node to create the cluster")
	flag.DurationVar(&o.agent.Timing.TTL, "ttl", ha.DefaultTTL, "time after which the lock of a failed leader expires")
	flag.StringVar(&o.etcd, "etcd", "http://127.0.0.1:2379", "client URL of etcd")
	flag.StringVar(&o.dir, "dir", "", "absolute path of the directory for the data and the node's state")
	flag.StringVar(&o.http, "http", "127.0.0.1:8008", "listen address for /health, /role and /status")
	flag.StringVar(&o.password, "password", "secret", "password of the replication role")
	flag.StringVar(&o.hba, "hba", "host all all samenet scram-sha-256", "pg_hba.conf entry for clients")
	flag.StringVar(&o.binDir, "bin", "", "directory of the PostgreSQL binaries (default: search for them)")
	flag.StringVar(&o.start, "start", "", "shell command that starts the server, with {bin} and {data} as placeholders (default: pg_ctl)")
	flag.StringVar(&o.stop, "stop", "", "shell command for a fast shutdown (default: pg_ctl)")
	flag.Parse()
	return o
}

func run(ctx context.Context, o options) (err error) {
	server, err := newServer(o)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{o.etcd}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	cfg := o.agent
	cfg.Store, cfg.Postgres = store, server
	cfg.Logger = slog.New(slog.NewTextHandler(os.Stderr, nil))
	if cfg.Disk, err = ha.FileDisk(filepath.Join(o.dir, "state")); err != nil {
		return err
	}
	if short := cfg.Timing.TTL / 5; short < ha.DefaultMargin {
		cfg.Timing.Margin, cfg.Timing.RenewEvery, cfg.Timing.Request, cfg.Timing.Observe = short, short, short, short
	}
	a, err := agent.New(cfg)
	if err != nil {
		return err
	}
	listener, err := net.Listen("tcp", o.http)
	if err != nil {
		return err
	}
	web := &http.Server{Handler: a.Handler(), ReadHeaderTimeout: time.Second}
	served := make(chan error, 1)
	go func() { served <- web.Serve(listener) }()
	err = errors.Join(a.Run(ctx), web.Close())
	if why := <-served; !errors.Is(why, http.ErrServerClosed) {
		err = errors.Join(err, why)
	}
	return err
}

// newServer returns a controller that starts and stops the server with external commands instead of
// running it as a child. The example uses pg_ctl; in production you might use a service manager.
func newServer(o options) (*pgctl.Controller, error) {
	var err error
	if o.binDir == "" {
		if o.binDir, err = pgctl.FindBinDir(); err != nil {
			return nil, err
		}
	}
	as := ""
	if os.Geteuid() == 0 {
		as = "runuser -u postgres -- "
	}
	if o.start == "" {
		o.start = as + "{bin}/pg_ctl -D {data} -W -l /dev/null start"
	}
	if o.stop == "" {
		o.stop = as + "{bin}/pg_ctl -D {data} -m fast stop"
	}
	data := filepath.Join(o.dir, "data")
	command := func(text string) []string {
		return []string{"/bin/sh", "-c", "exec " + strings.NewReplacer("{bin}", o.binDir, "{data}", data).Replace(text)}
	}
	return pgctl.New(pgctl.Config{
		BinDir: o.binDir, DataDir: data, StateDir: filepath.Join(o.dir, "server"), ListenHost: o.agent.Host, Port: o.agent.Port,
		ReplicationPassword: o.password, HBA: []string{o.hba},
		Commands: &pgctl.Commands{Start: command(o.start), Stop: command(o.stop)},
	})
}
