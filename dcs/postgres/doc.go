// Package postgres implements [dcs.Store] in an application's own PostgreSQL database. Together with
// package dcs/lock, it runs a job on one instance of a service at a time, and it fences the job's
// transactions so that a former lock holder cannot commit:
//
//	store, err := postgres.Open(postgres.Config{Pool: pool})
//	...
//	err = store.Migrate(ctx) // creates the tables and checks privileges
//	...
//	locker, err := lock.NewLocker(lock.LockerConfig{Store: store})
//	...
//	err = locker.Run(ctx, "/jobs/mailer", []byte(hostname), func(ctx context.Context, lease *lock.Lease) error {
//		return pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
//			if err := store.Fence(ctx, tx, lease); err != nil {
//				return err
//			}
//			_, err := tx.Exec(ctx, "UPDATE mails ...")
//			return err
//		})
//	})
//
// Applications that use database/sql or GORM set Config.ConnString instead of Config.Pool, and call
// [Store.FenceSQL] or [Store.FenceTx].
//
// # Fencing and failover
//
// On any one primary, [Store.Fence] admits only one holder of a lock at a time, and the next holder
// gets the lock only after all fenced transactions of the previous one have ended. This also holds
// after a failover or a restore from a backup, with synchronous or asynchronous replication. It
// does not depend on the holder's clock.
//
// With synchronous replication, a lease is granted only after its key has been replicated, so a
// failover to a synchronous standby loses neither leases nor acknowledged transactions.
//
// An asynchronous failover or a restore discards the most recent commits. It can therefore lose:
//
//   - Fenced transactions that were acknowledged, like any other transaction. The next holder does
//     not see them and may repeat their work. The same applies to everything that an old primary
//     commits after its standby was promoted.
//   - An acquisition. Another client can then acquire the lock at once. The former holder fails
//     Fence immediately, but its lease remains valid until its next renewal, or until it expires if
//     the holder cannot reach the new primary. Work outside of fenced transactions can overlap for
//     that long.
//   - A release. The lock is then unavailable until the former holder's next renewal deletes it, or
//     until that holder's session expires.
//   - The order of fencing tokens, but only if the new primary's clock is behind. A token is at
//     least the server's time in microseconds, so it normally exceeds all tokens that were lost.
//
// # Sessions
//
// The database stores each session's expiration time by the server's clock. A client that has
// watched a session for its whole TTL without seeing a renewal expires it at that time. After the
// server was unreachable, its clock was set, or another server took over, every session gets one
// more TTL, because its holder may have been unable to renew it. The same grace period applies to a
// session that no client was watching.
//
// A client that expires a session also terminates the fenced transactions that still run under it,
// for example a stalled COPY. This requires the holder's database role, or membership in
// pg_signal_backend if the holder is not a superuser. Without that permission the client logs a
// warning, and only the locks that those transactions use remain held until they end.
//
// # Privileges
//
// The role that creates the tables needs no further privileges. Any other role needs USAGE on their
// schema and, with the default table names:
//
//	GRANT SELECT, INSERT, UPDATE, DELETE ON pghad_keys, pghad_sessions TO app;
//	GRANT SELECT, UPDATE ON pghad_head TO app;
//
// # Cost
//
// A store opens its own connections, usually two, and one more for LISTEN while it waits for a
// lock. Under load it opens at most nine. A holder writes one row per renewal, however many locks
// it holds. Waiting is read-only. Concurrent requests of one store are batched into single round
// trips. Writes of different stores are serialized on one row, so the package suits locks and
// settings, not bulk data.
//
// # Limits
//
// A pghad cluster cannot keep its own records in this store, because electing a primary would
// require a primary.
//
// Connections must reach the primary. If the connection string lists several hosts, add
// target_session_attrs=read-write.
package postgres
