// Command quorum maintains synchronous_standby_names and a matching quorum record in etcd, for
// servers that repmgr, a script or an operator promotes. See README.md.
//
//	go run ./examples/quorum -self node1 -standbys node2,node3 run
//	go run ./examples/quorum -self node2 -standbys node1,node3 prepare    # before promoting node2
//	go run ./examples/quorum -self node2 -standbys node1,node3 promoted   # after promoting it
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/syncrep"
	"github.com/pghad/pghad/pg/pgremote"
)

func main() {
	endpoint := flag.String("etcd", "http://127.0.0.1:2379", "client URL of etcd")
	cluster := flag.String("cluster", "example", "cluster name; the record is stored under /service/NAME")
	server := flag.String("postgres", "host=/run/postgresql user=postgres", "superuser connection string for the local server")
	self := flag.String("self", "", "name of the local server")
	standbys := flag.String("standbys", "", "comma-separated names of the other servers, which must match their application_name")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	cfg := syncrep.KeeperConfig{Self: *self, Standbys: strings.Split(*standbys, ","), PlainNames: true, Logger: slog.Default()}
	if err := run(ctx, cfg, *endpoint, *cluster, *server, flag.Arg(0)); err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:gocritic // skipping the deferred stop is harmless
	}
}

func run(ctx context.Context, cfg syncrep.KeeperConfig, endpoint, cluster, server, command string) (err error) {
	if cfg.Keys, err = record.NewKeys("service", cluster); err != nil {
		return err
	}
	if cfg.Postgres, err = pgremote.Connect(server); err != nil {
		return err
	}
	store, err := etcd.Open(ctx, etcd.Config{Endpoints: []string{endpoint}})
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // no writes are pending
	cfg.Store = store
	keeper, err := syncrep.NewKeeper(cfg)
	if err != nil {
		return err
	}
	switch command {
	case "run":
		return keeper.Run(ctx)
	case "prepare":
		return keeper.Prepare(ctx)
	case "promoted":
		return keeper.Promoted(ctx)
	}
	return errors.New("invalid command; use run, prepare or promoted")
}
