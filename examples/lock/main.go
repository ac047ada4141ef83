// Command lock acquires a lock and increments a counter with writes that are fenced by the lock's
// token. Start two instances with different names, and then stop or pause the holder. See
// README.md.
//
//	go run ./examples/lock -etcd http://127.0.0.1:2379 -name a
//	go run ./examples/lock -zookeeper 127.0.0.1:2181 -name a
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/dcs/zk"
)

func main() {
	name := flag.String("name", "a", "name that identifies this process as the lock holder")
	endpoint := flag.String("etcd", "", "client URL of etcd")
	server := flag.String("zookeeper", "", "host:port of ZooKeeper; without -etcd or -zookeeper, a private in-memory store is used")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	store, err := open(ctx, *endpoint, *server)
	if err == nil {
		err = errors.Join(run(ctx, store, *name, os.Stdout), store.Close())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:gocritic // skipping the deferred stop is harmless
	}
}

func open(ctx context.Context, endpoint, server string) (dcs.Store, error) {
	switch {
	case endpoint != "":
		return etcd.Open(ctx, etcd.Config{Endpoints: []string{endpoint}})
	case server != "":
		return zk.Open(ctx, zk.Config{Servers: []string{server}})
	default:
		return memory.New(memory.Config{}).Client("memory"), nil
	}
}

// run repeatedly acquires the lock and counts until ctx is canceled.
func run(ctx context.Context, store dcs.Store, name string, out io.Writer) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		err := locker.Hold(ctx, "/example/demo/lock", []byte(name), func(ctx context.Context, lease *lock.Lease) error {
			for ctx.Err() == nil {
				n, err := count(ctx, store, lease)
				fmt.Fprintf(out, "%s counted %d with token %d, error: %v\n", name, n, lease.Token(), err)
				select {
				case <-time.After(time.Second):
				case <-ctx.Done():
				}
			}
			return context.Cause(ctx)
		})
		fmt.Fprintf(out, "%s no longer holds the lock: %v\n", name, err)
	}
	return locker.Close(context.WithoutCancel(ctx))
}

const countKey = "/example/demo/count"

// count increments the counter. The store applies the write only if the lease still holds the lock
// and the counter has not changed since it was read.
func count(ctx context.Context, store dcs.Store, lease *lock.Lease) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	kv, err := store.Get(ctx, countKey)
	if err != nil && !errors.Is(err, dcs.ErrNotFound) {
		return 0, err
	}
	n, _ := strconv.Atoi(string(kv.Value)) // 0 if the key does not exist
	_, err = store.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{lease.Guard(), dcs.At(countKey, kv.Revision)},
		Then: []dcs.Op{{Key: countKey, Value: []byte(strconv.Itoa(n + 1))}},
	})
	return n + 1, err
}
