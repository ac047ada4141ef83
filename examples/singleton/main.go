// Singleton runs a job on one instance of a service at a time, using only the service's PostgreSQL
// database. Start it twice and then stop the active instance; see README.md.
//
//	DATABASE_URL=postgres://... go run ./examples/singleton -name a
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/postgres"
)

func main() {
	name := flag.String("name", "a", "name of this instance, shown as the lock holder")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err == nil {
		err = run(ctx, pool, *name, func(ctx context.Context, commit commit) error { return count(ctx, *name, commit) })
	}
	if err != nil && ctx.Err() == nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:gocritic // the signal handler needs no cleanup at exit
	}
}

// commit runs statements in a transaction that can commit only while this instance holds the lock.
type commit func(statements func(pgx.Tx) error) error

// run calls work on one instance at a time, until ctx ends.
func run(ctx context.Context, pool *pgxpool.Pool, name string, work func(context.Context, commit) error) error {
	store, err := postgres.Open(postgres.Config{Pool: pool})
	if err != nil {
		return err
	}
	defer store.Close() //nolint:errcheck // never fails, and leaves the pool open
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store, TTL: 10 * time.Second})
	if err != nil {
		return err
	}
	err = locker.Run(ctx, "/example/singleton", []byte(name), func(ctx context.Context, lease *lock.Lease) error {
		return work(ctx, func(statements func(pgx.Tx) error) error {
			return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
				if err := store.Fence(ctx, tx, lease); err != nil {
					return err
				}
				return statements(tx)
			})
		})
	})
	return errors.Join(err, locker.Close(context.WithoutCancel(ctx)))
}

// count inserts the next number once a second.
func count(ctx context.Context, name string, commit commit) error {
	for ctx.Err() == nil {
		n := 0
		err := commit(func(tx pgx.Tx) error {
			if _, err := tx.Exec(ctx, "CREATE TABLE IF NOT EXISTS singleton (n int, replica text)"); err != nil {
				return err
			}
			return tx.QueryRow(ctx, "INSERT INTO singleton SELECT count(*) + 1, $1 FROM singleton RETURNING n", name).Scan(&n)
		})
		fmt.Println(name, "counts", n, "error:", err)
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}
