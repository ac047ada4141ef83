// Command gorm places orders with GORM, through database/sql. It keeps running without errors through
// switchovers and failovers, and places each order exactly once.
package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/pghad/pghad/pgxha"
)

// Order is a GORM model.
type Order struct {
	ID   int64
	Item string
}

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
	db := cluster.OpenDB(pool)
	defer db.Close() //nolint:errcheck // the program is exiting

	// Ordinary queries use GORM as usual.
	orm, err := gorm.Open(postgres.New(postgres.Config{Conn: db.DB}))
	if err != nil {
		return err
	}
	if err := orm.WithContext(ctx).AutoMigrate(&Order{}); err != nil {
		return err
	}
	for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		// An interrupt lets the current order finish, so that its outcome is known.
		order, err := place(context.WithoutCancel(ctx), db, orm)
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(out, "placed order %d\n", order.ID); err != nil {
			return err
		}
	}
	return nil
}

func place(ctx context.Context, db *pgxha.DB, orm *gorm.DB) (order Order, err error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	err = transaction(ctx, db, orm, func(tx *gorm.DB) error {
		order = Order{Item: "tea"} // The function can run several times, and Create sets the ID.
		return tx.Create(&order).Error
	})
	return order, err
}

// transaction is like orm.Transaction, but commits the effects of fn exactly once.
func transaction(ctx context.Context, db *pgxha.DB, orm *gorm.DB, fn func(*gorm.DB) error) error {
	_, err := db.Write(ctx, nil, func(tx *sql.Tx) error {
		session := orm.WithContext(ctx)
		session.Statement.ConnPool = tx
		return fn(session)
	})
	return err
}
