// Package pg defines the basic types of PostgreSQL replication:
//
//   - WAL positions: [LSN], [Timeline] and [Position]
//   - timeline history: [Switch], [History] and [Lineage]
//   - the value of synchronous_standby_names: [SyncSetting]
//   - the state of a server: [Status]
//   - the address of another server: [Upstream]
//   - the write lease, which permits a server to accept writes: [Warrant]
//   - problems that need an operator: [FaultError]
//   - the interface to one server: [Controller]
//
// # Controllers
//
// Package pg/pgctl implements Controller for a real server, and package ha decides which operations
// to run. All methods are declared in the one interface, so a wrapper can embed it. [Trace] reports a
// controller's calls.
//
// A new controller embeds [Unsupported] and reports each [Feature] that it has. The methods that
// protect commits have no default, so lacking one is a compile error. Package pg/pgtest tests a
// controller on real servers.
//
// # Positions
//
// An LSN is a byte position in the WAL and is meaningful only together with its timeline. LSNs from
// different timeline histories must not be compared. Position holds both values, and
// [Lineage.Contains] reports whether a position is part of a server's history.
//
// # Health
//
// A server is alive, dead or unknown. A server that does not respond may still be writing: for
// example, existing sessions can commit while the postmaster is suspended.
//
// # Units, errors and concurrency
//
// LSNs and differences between LSNs are in bytes. Times come from the clock of the process that
// sampled them.
//
// Test for the errors of this package with errors.Is. A problem that an operator must fix is
// returned as a *FaultError, which includes its location and a remedy.
//
// The value types are safe for concurrent reads. A Warrant must be safe for concurrent use. The
// Controller documentation states which methods may be called concurrently.
package pg
