// Package pgxha lets an application that uses pgx keep working through switchovers, restarts and
// failovers of a pghad cluster.
//
// [Follow] configures an existing [pgxpool.Config]. The pool then holds new queries while the
// primary changes, so planned work fails no query, and a failover fails only the transactions that
// are in flight:
//
//	config, err := pgxpool.ParseConfig(url) // from "pghad dsn --url --driver pgx"
//	cluster, err := pgxha.Follow(config, pgxha.Config{})
//	defer cluster.Close()
//	pool, err := pgxpool.NewWithConfig(ctx, config)
//	defer pool.Close()
//
// [Cluster.Write] also covers the transactions in flight. It runs a function in a transaction and
// commits its effects exactly once, even if the reply to COMMIT is lost. It returns a [Token],
// with which [Cluster.Read] reads from a replica without missing that commit.
// [Cluster.OpenDB] provides the same for database/sql, and so for GORM, ent and sqlx.
//
// The package never reconnects a session. If the application holds a connection for LISTEN or for
// an advisory lock, the next or current call on that connection returns an error when the primary
// changes, and the application must listen or lock again.
//
// See docs/pgxha.md in the repository for the guide.
package pgxha
