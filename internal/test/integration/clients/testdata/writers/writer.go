// Command writer inserts rows with one of the manual's recipes; see scripts/drivers.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"strings"
	"time"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jmoiron/sqlx"
	_ "github.com/lib/pq"

	"writer/ent"

	"github.com/pghad/pghad/pgxha"
)

// RECIPE

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// writePq writes in a transaction, as the manual requires. The query outside of it shows whether
// parameters reach the right statement behind PgBouncer.
func writePq(ctx context.Context, db *sqlx.DB, n int64, write func(sqlx.ExtContext) error) error {
	var echo int64
	if err := db.GetContext(ctx, &echo, "SELECT $1::bigint", n); err != nil {
		return err
	}
	if echo != n {
		return fmt.Errorf("the query returned %d instead of %d", echo, n)
	}
	tx, err := db.BeginTxx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := write(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func main() {
	ctx, driver, name, url := context.Background(), os.Args[1], os.Args[2], os.Args[3]
	plain := !strings.HasSuffix(name, "pgxha")
	db := &pgxha.DB{DB: must(sql.Open("pgx", url))}
	if driver == "lib/pq" {
		db.DB = must(openPq(url))
	} else if !plain {
		config := must(pgxpool.ParseConfig(url))
		cluster := must(pgxha.Follow(config, pgxha.Config{}))
		db = cluster.OpenDB(must(pgxpool.NewWithConfig(ctx, config)))
	}
	x, client := sqlx.NewDb(db.DB, "pgx"), ent.NewClient(ent.Driver(entsql.OpenDB(dialect.Postgres, db.DB)))
	for n := int64(1); ; n++ {
		withEnt := func(client *ent.Client) error {
			item, err := client.Item.Create().SetWriter(name).SetN(n).Save(ctx)
			if err != nil {
				return err
			}
			return item.Update().SetN(n).Exec(ctx) // ent starts a transaction for this.
		}
		withSqlx := func(tx sqlx.ExtContext) error {
			_, err := sqlx.NamedExecContext(ctx, tx, "INSERT INTO items (writer, n) VALUES (:writer, :n)", ent.Item{Writer: name, N: n})
			return err
		}
		var err error
		switch {
		case driver == "ent" && plain:
			err = withEnt(client)
		case driver == "ent":
			_, err = writeEnt(ctx, db, withEnt)
		case driver == "lib/pq":
			err = writePq(ctx, x, n, withSqlx)
		case plain:
			err = withSqlx(x)
		default:
			_, err = writeSqlx(ctx, db, x, withSqlx)
		}
		if err != nil {
			fmt.Printf("%q\n", err)
		} else {
			fmt.Println(n)
		}
		time.Sleep(100 * time.Millisecond)
	}
}
