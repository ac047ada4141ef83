// Command orders places an order ten times per second and reads it back from a replica. It keeps
// running without errors through switchovers and failovers.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/pghad/pghad/pgxha"
)

const schema = "CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, item text)"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	err := run(ctx, os.Getenv("DATABASE_URL"), os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, url string, out io.Writer) error {
	if url == "" {
		return errors.New("set DATABASE_URL to the output of: pghad dsn --url --driver pgx")
	}
	config, err := pgxpool.ParseConfig(url)
	if err != nil {
		return err
	}
	cluster, err := pgxha.Follow(config, pgxha.Config{})
	if err != nil {
		return err
	}
	defer cluster.Close()
	pool, err := pgxpool.NewWithConfig(ctx, config)
	if err != nil {
		return err
	}
	defer pool.Close()

	// Ordinary queries use the pool as usual.
	if _, err := pool.Exec(ctx, schema); err != nil {
		return err
	}
	for ctx.Err() == nil {
		// An interrupt lets the current order finish, so that its outcome is known.
		if err := order(context.WithoutCancel(ctx), cluster, pool, out); err != nil {
			return err
		}
		time.Sleep(100 * time.Millisecond)
	}
	return nil
}

func order(ctx context.Context, cluster *pgxha.Cluster, pool *pgxpool.Pool, out io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	start := time.Now()

	// The function can run several times. Only the last run commits, and that run sets id.
	var id int64
	token, err := cluster.Write(ctx, pool, pgx.TxOptions{}, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "INSERT INTO orders (item) VALUES ('tea') RETURNING id").Scan(&id)
	})
	if errors.Is(err, pgxha.ErrOutcomeUnknown) {
		return fmt.Errorf("order %d may have been placed: %w", id, err)
	}
	if err != nil {
		return fmt.Errorf("the order was not placed: %w", err)
	}

	var item, server string
	err = cluster.Read(ctx, pool, token, func(tx pgx.Tx) error {
		return tx.QueryRow(ctx, "SELECT item, host(inet_server_addr()) FROM orders WHERE id = $1", id).Scan(&item, &server)
	})
	if err != nil {
		return fmt.Errorf("could not read order %d: %w", id, err)
	}
	_, err = fmt.Fprintf(out, "order %d (%s) read from %s after %s\n", id, item, server, time.Since(start).Round(time.Millisecond))
	return err
}
