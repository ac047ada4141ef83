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
//
// # Commit markers
//
// Each connection has a row in pghad.commit_markers, which each transaction of Write increments.
// The increment normally shares the round trip of COMMIT. A transaction that switches roles, makes
// itself read-only or deallocates the prepared statements causes one harmless error in the server's
// log, and costs its connection an extra round trip for up to an hour. So does an outside change to
// the connection's row.
//
// Write deletes rows that are older than a day. Deleting rows earlier can cause
// [ErrOutcomeUnknown], but never a wrong result.
//
// # Unavailable agents
//
// While no agent reports a primary, clients wait only if no server is a primary, or for up to 10 s
// if the agent has announced a stop and then become unreachable. A primary that cannot commit stays
// in use for reads.
package pgxha
