// Package pgctl controls one PostgreSQL server, version 13 to 19, on the local host. [Controller]
// creates the data directory, starts and stops the server, points it at an upstream, fences,
// promotes, rewinds and clones it, and reports its status. The controller makes no decisions of its
// own. Package ha makes them and calls the controller through the pg.Controller interface.
//
// [New] returns the controller for a [Config], and [Check] validates a Config without changing
// anything. The controller has every pg.Feature that applies to a database server; see
// [Controller.Supports]. pg.Controller documents the contract of its methods, and their comments here
// add only what is specific to this implementation.
//
// # Processes
//
// Without a guard, the controller is the postmaster's parent. It runs the postgres binary directly and
// waits for it, so it detects an exit without polling. A server that outlives its controller is
// found again through postmaster.pid, and is then watched with a pidfd on Linux or by polling
// elsewhere. With Config.Commands, another program such as systemd is the parent, and the
// controller watches the server in the same way. The server must run in the controller's PID
// namespace; see [Commands].
//
// Unless Config.NoGuard is set, the parent is pghad-guard, a small program that stops a writable
// server when the deadline from SetDeadline passes. The guard and the server outlive the controller,
// and the next controller takes over both. If the guard dies, the server is stopped by the kernel,
// and also by the controller if one is running. Each guard supervises one run of the server and exits
// with it.
//
// A server is considered stopped only when all of its processes have exited, because backends
// outlive a killed postmaster by a few milliseconds and can still write. The server's processes are
// those that run the postgres (or postmaster) binary and have the data directory as their working
// directory, regardless of how they were started. Zombies count as exited. If a process that might
// belong to the server cannot be inspected, operations fail with a *pg.FaultError and change
// nothing.
//
// A controller that runs as root needs no extra capability to see the server's processes, because
// it inspects them as the server's user. New returns an error if that does not work.
//
// postmaster.pid is stale only if its process is known not to be a server on this data directory.
// The controller then replaces the PID with one that cannot exist but keeps the file, so that
// PostgreSQL can still detect a server that is attached to the old shared memory. If such a server
// exists but is not visible, for example in another container, operations that need a stopped
// server return pg.ErrDataInUse. They do the same while a single-user backend is running.
//
// # Configuration
//
// postgresql.conf belongs to the user. The controller appends one line to it, which includes
// pghad.conf. That file contains Config.Parameters followed by the managed settings, which
// therefore take precedence. Every write moves the include line back to the end, even if the user
// has appended to the file or replaced it. Acceptable values in postgresql.conf take precedence
// over the controller's defaults, but values in files that it includes do not.
//
// Because of the include line, a server that is started manually or by a service also gets the
// managed settings, including synchronous_standby_names. A copy of the data directory does not
// start without pghad.conf.
//
// The files do not name the data directory, so a server on a copy never opens the node's data. The
// controller comments out a data_directory in postgresql.conf, and sets a file location only to
// override an included file or a service. The archive command refuses to run in any other directory.
//
// ALTER SYSTEM would take precedence over both files, so every write removes managed parameters and
// unsafe values (such as fsync = off) from postgresql.auto.conf. If a managed setting is overridden
// while the server is running, Status reports and logs that, and restores the setting.
//
// The controller generates all of pg_hba.conf and pg_ident.conf, because it uses them to open and
// close client access. The user's rules come from Config.HBA and Config.Ident.
//
// A rewind or clone brings the source's configuration files. The node's own files are saved outside
// the data directory and restored afterward, and pghad.conf is rewritten before the first start.
// Earlier versions generated postgresql.conf and kept the user's settings in postgresql.base.conf.
// The first write converts such a directory, so that the user's settings are in postgresql.conf
// again.
//
// The controller does not assume that a reload has taken effect. It writes a revision number as a
// custom setting and reads it back in a new session. If a change is interrupted by its context or
// by a crash of the controller, the next change completes it, and so does SyncView before it
// returns. A setting therefore cannot take effect unexpectedly after a caller has seen a different
// value.
//
// New has the postgres binary validate the user's parameters, because an invalid parameter would
// block every later reload.
//
// restore_command is always empty. A voting standby must not receive WAL that its fence does not
// cover, and PostgreSQL 13 cannot change the setting without a restart.
//
// # Adjusted parameters
//
// Besides the parameters that docs/configuration.md lists, these are adjusted:
//
//   - wal_sender_shutdown_timeout (PostgreSQL 19) is always -1, because a switchover requires the
//     standbys to receive the shutdown checkpoint.
//   - idle_replication_slot_timeout (PostgreSQL 18) is always 0 if WAL is archived, because it
//     would invalidate the slot that retains unarchived WAL.
//   - log_min_messages is changed from panic to fatal, because the log is needed to diagnose
//     startup failures. If max_prepared_transactions is above 0, the module pghad_hold fixes it at
//     warning or a more verbose level in subscription workers, which then apply a change only when
//     they restart.
//   - pre_auth_delay, post_auth_delay and db_user_namespace are always off.
//   - dynamic_library_path gets $libdir if that is missing, because the WAL receiver loads a
//     library from there.
//   - recovery_init_sync_method defaults to syncfs on PostgreSQL 14 and Linux 5.8 or later, which
//     speeds up crash recovery.
//   - wal_init_zero and wal_recycle are briefly turned off after a change of the primary, unless
//     the user has set them. That speeds up the first commits and pg_rewind.
//
// # Access
//
// The controller connects over the Unix socket with peer authentication, mapped from its operating
// system user. The replication role connects over TCP with a password, and may stream from or run
// pg_rewind against any server at any time. All other connections are governed by Config.HBA and
// are accepted only while client access is open. StartStandby opens client access, so a standby
// serves reads. StartPrimary and Promote close it first.
//
// With Config.MonitorUser, Status uses an unprivileged role; see [MonitoringRole]. The controller
// interrupts a query by closing its session. It never sends a cancel request, because that would
// make PostgreSQL acknowledge a commit that is still waiting for its standbys.
//
// # WAL archiving
//
// Config.Archive is the only way to archive WAL. An archive_command in the user's file is ignored
// with a warning.
//
// The command runs only while a permit file exists in the state directory. That is the case while
// the server is a primary with client access open and has not been asked to stop. Under a guard,
// the permit also expires with the deadline. Without a permit the archiver exits, so that it cannot
// delay a shutdown, and PostgreSQL restarts it after ten seconds. If no other primary follows, call
// [Controller.FinishArchiving] after the shutdown.
//
// A standby marks the WAL that it receives as already archived. After a promotion, the controller
// therefore queues the remaining WAL from before the promotion, and the history files of the
// ancestor timelines, for archiving again. If the command refuses a file because the archive already
// has it, the controller skips that file. Once the primary's own history file is archived, the
// controller adds a placeholder for each skipped timeline ID, because PostgreSQL's search for the
// latest timeline ends at the first missing file.
//
// The server never has a restore_command, except during Restore, when the controller answers its
// requests. CatchUp and Clone fetch archived WAL themselves, and check that it leads to the
// upstream's WAL before the server can replay it.
//
// # Bootstrap
//
// Init runs initdb. Restore fills the directory with a user-supplied command and recovers it to a
// point in time, on a new timeline. Adopt takes over the data of a server that was run without a
// controller. Each of these runs only on request, rejects a directory with unexpected content, and
// can be retried after a crash.
//
// # Errors
//
// A problem that an operator must fix is returned as a *pg.FaultError, which has one of the error
// kinds of package pg, the affected path or address, and a remedy. An operation that returns such
// an error has not destroyed any data.
//
// # Rewind and clone
//
// A clone replaces only an empty directory or data of the same cluster, and only after the copy's
// version and system identifier have been verified. Config.Rejoin limits repeated failures of
// rewinds and clones.
//
// Rewind returns pg.ErrRewindImpossible, with the data still intact, if the subsequent recovery
// would need WAL that neither the source has nor pg_rewind keeps, or if the source has a tablespace
// that does not exist locally.
//
// A node is also re-cloned instead of rewound in these cases:
//
//   - The rewind was interrupted, or lacks WAL. It needs the node's WAL from the last checkpoint
//     before the failover, and the primary's WAL since the failover, which the node's slot retains.
//   - On PostgreSQL 13 to 15, the node failed before the first checkpoint after its promotion, so
//     pg_rewind would read the wrong timeline.
//   - On PostgreSQL 13, the node belongs to a standby cluster and has used up the attempts in
//     Config.Rejoin, because pg_rewind refuses a standby as its source.
//   - The source has had no free connection slot for 5 s. A node with more than 4 GB of data first
//     uses up the attempts in Config.Rejoin.
//   - Two of the node's tablespace links lead to one location.
//
// A clone or rewind starts over if the source's host has not responded for about 20 s, or if the
// transfer has stalled for a minute. The limit is 30 minutes while the source writes its checkpoint
// or lists its files, and for a clone command of the user's.
//
// Clone creates the copy in DataDir.new, renames the old data to DataDir.old and the copy to
// DataDir, and removes the old data. If DataDir is a mount point or its parent is not writable, the
// two temporary directories are created inside it instead, and the content is moved entry by entry.
// They are named pgsql_tmp.pghad.new and pgsql_tmp.pghad.old, which base backups skip. The same
// method is used for tablespaces and for the target of a pg_wal symlink.
//
// A tablespace keeps its local location, or uses the source's location if it does not exist
// locally. A clone is refused if that location is already in use, or if there is not enough space
// for the copy in addition to the old data. Files that do not belong to PostgreSQL, such as
// certificates, are preserved across a rewind or clone, up to 16 MB each.
//
// CloneBeside works like Clone, but retains the old data until GiveUp removes it or TakeBack
// restores it. Only the caller knows which copy is needed, so a controller that starts in between
// leaves both as they are. RewindBeside does the same for a rewind, but its result can be started
// only after GiveUp. It runs pg_rewind in a second directory of sparse files, and fetches the WAL
// that makes the result consistent before any old file is changed.
//
// Before a rewind or clone discards WAL that has diverged from the source's timeline history, it
// saves that WAL in the directory diverged-wal of Config.StateDir, if there is room. The five newest
// sets of files are kept. [Controller.Retain] keeps a whole data directory, which only an operator
// removes.
//
// # Crash safety
//
// Config.StateDir holds the state that must survive a crash of the controller and must not be
// replaced by a copy from another server: the current settings, the passfile, the system
// identifier, the failed rewinds and clones, the requested slots, and the markers of an unfinished
// initdb, restore, rewind, clone or promotion.
//
// The next operation cleans up after an interrupted one. An unfinished clone is rolled back,
// because the old data is still complete. After an unfinished rewind, operations return
// pg.ErrIncompleteCopy until a clone has replaced the data. Leftover placeholder history files are
// removed.
//
// A controller may be killed between any two of its side effects, and the next
// controller reaches the same final state. On Linux, tools such as pg_rewind are killed along with
// the controller. Elsewhere they hold the controller's lock, which blocks the next controller until
// they exit.
//
// # Witnesses
//
// [Witness] is the controller of a node that stores only WAL and runs no PostgreSQL server. Create
// it with [NewWitness], and use it in place of a [Controller]. The other sections describe only
// Controller.
//
// # Responsibilities of the caller
//
//   - Use one controller and one StateDir for each data directory. A second controller on the same
//     StateDir is rejected, even in another process.
//   - Call Close when done. Close leaves the server running; call Stop first to shut it down.
//   - Pass contexts that can expire, because an operation takes as long as the recovery, copy or
//     shutdown that it performs. An interrupted operation may have been partly carried out and is
//     safe to retry.
//   - Call operations in a safe order, as package ha does. The write lease is checked immediately
//     before a server becomes writable, but not afterward. Its holder must call Stop when it
//     expires. Stop may be called while any other operation is running.
//   - Ensure that no other program starts or promotes the server or changes its managed settings.
//
// # Versions
//
// PostgreSQL 13 to 19 are supported. The pg_rewind of version 13 deletes WAL from before the
// divergence point that only the target has, so nodes need a re-clone more often on that version.
package pgctl
