// Package pghad is the root of the module and contains no code. Each of the following packages can
// be used on its own:
//
//   - [github.com/pghad/pghad/ha] runs a node of a highly available PostgreSQL cluster. It is the
//     core of the pghad daemon, and it also provides the individual pieces of a node.
//   - [github.com/pghad/pghad/dcs/lock] provides distributed locks with fencing tokens. It works with
//     dcs/etcd, dcs/zk, dcs/consul, dcs/kubernetes, dcs/s3 and dcs/dynamodb, and with dcs/memory in
//     tests.
//   - [github.com/pghad/pghad/dcs/postgres] keeps those locks in an application's own PostgreSQL
//     database and fences the holder's transactions, so that a former holder cannot commit.
//   - [github.com/pghad/pghad/ha/syncrep] maintains synchronous_standby_names and a record of the
//     standbys that count for commits, for use with any failover tool.
//   - [github.com/pghad/pghad/pg/pgctl] starts, stops, promotes, rewinds and clones a local
//     PostgreSQL server.
//   - [github.com/pghad/pghad/dcs/sim] tests programs that use locks by deterministic simulation,
//     and [github.com/pghad/pghad/ha/hatest] does the same for whole clusters.
//
// See docs/library.md for an introduction and the examples directory for complete programs. The
// manual for the daemon starts at README.md.
package pghad
