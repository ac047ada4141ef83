// Package pghad provides high availability for PostgreSQL as a Go library. This package contains no
// code. It is a guide to the other packages, and docs/library.md builds a small daemon from
// them. README.md introduces the pghad daemon.
//
// # Packages to import
//
// To manage PostgreSQL servers:
//
//   - [github.com/pghad/pghad/agent] runs the complete daemon inside your own program.
//   - [github.com/pghad/pghad/ha/admin] inspects, watches and operates clusters through their store.
//     [github.com/pghad/pghad/ha/view] defines the results.
//   - [github.com/pghad/pghad/ha] has five pieces that each work on their own (Locker,
//     QuorumTracker, Elector, SwitchoverCoordinator and PostgresController). Instance connects them
//     for a control loop of your own, whose roles are in ha/role, and Node is a complete loop.
//   - [github.com/pghad/pghad/ha/record] defines a cluster's keys, and the input of a failover policy.
//   - [github.com/pghad/pghad/ha/api] gives an Instance or a Node fast failover and health checks, and
//     [github.com/pghad/pghad/ha/metrics] adds Prometheus metrics.
//   - [github.com/pghad/pghad/pg] defines the types and interfaces for a PostgreSQL server, and
//     [github.com/pghad/pghad/pg/pgctl] implements them for a server on the local host.
//
// In an application:
//
//   - [github.com/pghad/pghad/pgxha] makes a pgx pool follow the primary, and commits transactions
//     exactly once across a failover.
//   - [github.com/pghad/pghad/dcs/lock] provides named locks with leases and fencing tokens.
//
// The pieces and the locks keep their state in a store. [github.com/pghad/pghad/dcs] defines its
// interface. Import one implementation:
//
//   - [github.com/pghad/pghad/dcs/etcd]
//   - [github.com/pghad/pghad/dcs/zk], for ZooKeeper
//   - [github.com/pghad/pghad/dcs/consul]
//   - [github.com/pghad/pghad/dcs/kubernetes]
//   - [github.com/pghad/pghad/dcs/s3]
//   - [github.com/pghad/pghad/dcs/dynamodb]
//   - [github.com/pghad/pghad/dcs/postgres], for locks only. It keeps them in the application's own
//     database and fences the holder's transactions.
//
// In tests:
//
//   - [github.com/pghad/pghad/dcs/memory] is an in-memory store that works with a mock clock.
//   - [github.com/pghad/pghad/ha/hatest] provides a cluster fixture, and simulates agents under
//     faults.
//   - [github.com/pghad/pghad/agent/agenttest] runs a real cluster for an application's tests.
//
// # Other packages
//
//   - [github.com/pghad/pghad/ha/quorum] defines the replication modes and the recorded quorum.
//   - [github.com/pghad/pghad/ha/syncrep] and [github.com/pghad/pghad/pg/pgremote] track the quorum of
//     servers that another tool manages.
//   - [github.com/pghad/pghad/dcs/dcstest] and [github.com/pghad/pghad/pg/pgtest] are the conformance
//     suites for a store and a controller of your own.
//   - [github.com/pghad/pghad/dcs/sim] simulates a program that only uses locks.
package pghad
