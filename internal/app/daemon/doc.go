// Package daemon implements the agent. It builds the library's components from a configuration,
// runs them as an ha.Node, and shuts the node down cleanly when the process is stopped. Package
// agent is its public interface. Package preflight has the startup checks, and package localnode
// derives the components' settings.
//
// # Periodic checks
//
// The following lists give the most that each check can cost if it hangs forever or fails every
// time, with the default timing.
//
// A backend that waits for storage or for a lock keeps its connection slot after its client has
// timed out. A check therefore opens no further connection while two of its backends hang in the
// same database, or four on the same server; see client.Purpose. It fails with a timeout instead,
// and continues when a backend exits. The counts start at zero when the agent restarts. While the
// test logins are at the limit for the server, the remaining databases keep their last result.
//
// Unless the entry gives other numbers, a check of the local server can leave two backends hanging,
// and one login can fail in each run. If postgres.database is missing or the server has no free
// slot, a run may try up to two more logins elsewhere.
//
//   - The status is read every second and after each event, with two logins. It can also leave two
//     backends of postgres.monitor_user.
//   - The test write and the quorum's state share one count, and run every second on the primary.
//     The write adds one small transaction to the WAL, and overwrites one file in the data
//     directory. If processes have changed, it is followed by a test that the postmaster can fork,
//     which needs neither a login nor a slot.
//   - A new session is opened every 15 s on a replica, and at most every 0.5 s after a failure. It
//     can leave four backends within about 3 minutes.
//   - The replication slots (every 3 s), the replication role (every 30 s, or 5 s after a failure)
//     and the maintenance warnings (every 20 s) share one count.
//   - The test logins to the databases run every 25 s, and every 4 s after a failure, with up to
//     seven logins. The configuration files are checked with them, in their first session if that
//     works, and otherwise with two logins. Each of the two can leave four backends on the server.
//   - A failing archive command is checked every 3 s while a file waits. The time of the last
//     archived file is read every 30 s, and shares the count of warming.
//   - The application's password is checked every 10 minutes, and every 20 s after a failure.
//   - Warming and the list of long transactions run at most every minute, but sooner after the
//     first failures and on request. They log in once per database, and can leave four backends.
//     GET /transactions describes up to 20 index builds and transactions that have run for more
//     than 2 s, without their query text.
//
// A test login that hangs for 2 s is terminated, so that it does not hold up CREATE DATABASE or
// DROP DATABASE. Only failed logins appear in PostgreSQL's log, unless log_connections is on.
//
// The bounds of the checks of other nodes apply to each pair of nodes:
//
//   - The session that a rewind needs is tested every 2 minutes, and every 5 s after a failure.
//   - An upstream is identified while a replica does not stream, and every 3 s in a standby
//     cluster. That takes up to two logins and two walsenders.
//   - A ping is sent for pghad list, and at most once a second for the REST API. It needs neither a
//     login nor a slot.
//   - A replication connection is tested every 30 s to a replica, every 2 minutes to the primary,
//     and every 5 s after a failure.
//   - The failure detector runs every 0.25 s while the primary's heartbeats are late.
//   - The transfer test runs at most every second while no WAL arrives.
//
// The last three use physical replication connections, which take no slot from clients. The limit
// does not apply to them, because a failure detector must not judge a server by an earlier attempt.
// PostgreSQL limits them with max_wal_senders and authentication_timeout. While the replication
// password is being changed, each login may try both passwords.
//
// Each check that does not involve PostgreSQL waits for its previous run:
//
//   - The connections to the other agents are checked every 30 s, or 20 s after a failure.
//   - The store's availability is checked every second, and its warnings every minute.
//   - The embedded store's members are checked every 10 s, their zones every 3 s, and its size and
//     alarms every 5 s. The removal of this member is checked every 15 s, or 2 s after a failure.
//   - Lost heartbeats are checked every 10 s, free disk space every 20 s, and the expiry of
//     certificates every minute.
//
// These checks start processes, each of them one at a time:
//
//   - The check of the configuration files runs "postgres -C" if a session finds an error, and a
//     scratch server if a change needs a restart, for at most 30 s. It is repeated when the
//     settings change, and every 30 s while it finds a problem. A setting or an access rule counts
//     as invalid only if PostgreSQL would refuse to start with it. PostgreSQL checks the values
//     only after it has recognized every line, so correcting a misspelled name can reveal further
//     errors.
//   - The checks of a failing archive command and of the timelines in the archive run the user's
//     commands, for at most 5 minutes. The pause between the checks of the timelines grows to 5
//     minutes, or to 30 s while they find a problem.
//   - The access to the archive is tested with the restore command at most every hour, and every 15 s
//     after a failure, for at most 5 minutes.
//   - The module pghad_hold is tested in a scratch server before each start, for at most 10 s.
//   - Package preflight repeats the startup checks.
//
// After a timeout, the agent kills the process group and waits for the process that it started. It
// cannot limit a process that an archive command has detached, or a descendant that survives
// SIGKILL. The files of a scratch server, and a file that was fetched from the archive, are removed
// afterward.
package daemon
