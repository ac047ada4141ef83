// Package guard stops the server when its write lease expires and the agent cannot. Run implements
// pghad-guard, the parent process of one PostgreSQL server. It stops the server when the deadline
// passes, regardless of the state of the agent that should have extended the deadline. Client is
// the agent's side of the protocol.
//
// # Model
//
// A guard is the parent of one server, from startup until all server processes have exited. The
// guard then exits too. It is a subreaper, so every orphaned descendant of the server becomes its
// child. The guard therefore does not need to search for remaining processes: they have all exited
// when the kernel reports that the guard has no children.
//
// A writable server always has a deadline. The first deadline declares the server writable, and is
// set before the server accepts writes. A standby has no deadline. When the deadline passes, the
// guard sends SIGQUIT to the postmaster (an immediate shutdown), and after Config.KillAfter sends
// SIGKILL to any remaining processes. A deadline that has passed cannot be extended.
//
// A guard can also watch a server that a supervisor has started; see Watch. When the deadline passes, it
// suspends the server's processes, runs the supervisor's stop command, and kills them after
// Config.KillAfter. Such a server survives its guard, and the agent then starts another one.
//
// # Time
//
// A deadline is an Instant, which consists of a reading of CLOCK_BOOTTIME (which advances while the
// host is suspended) and a reading of the wall clock. The deadline has passed when either clock
// reaches it; that is, elapsed time is the larger of the two measurements. The agent sends the
// remaining time together with the readings of both clocks at which it was computed. A delayed
// request (for example, from an agent frozen between computing and sending) therefore gains no
// extra time. The agent and the guard must share both clocks, so they must run on the same host and
// in the same time namespace.
//
// # Process lifetimes
//
// If the agent crashes, freezes or restarts, the guard, the server and the deadline are unaffected,
// and the next agent reconnects to them. The guard serves one agent at a time. If the guard dies,
// the kernel sends SIGQUIT to the postmaster, and the agent's connection is closed. That signal is
// tied to the thread that started the postmaster, so Run must be called on a dedicated thread.
//
// # Protocol
//
// The protocol consists of JSON lines of at most 1 MiB each, over a Unix socket. The socket and its
// directory are owned by the guard's user and are inaccessible to other users. The guard also
// checks the peer's credentials with the kernel, and accepts only its own user and root.
//
// The guard speaks first. It either sends a Hello that contains Version, or sends an error and
// closes the connection. The agent sends a Request and receives a Response with the same ID. The
// guard may send an Event at any time. If a line is not a valid request, or contains a field
// unknown to this version, the guard sends an error and closes the connection.
package guard
