// Package demo runs a highly available cluster on one host, without any configuration. It consists
// of three nodes that are child processes of this executable (`run -c FILE`), a store, and clients
// that write rows and record which ones were acknowledged. The store is an etcd built into this
// executable, or one or three processes of an installed etcd or ZooKeeper. Optionally, the clients
// connect through HAProxy, as an application would.
//
// Run either shows the cluster live or runs a script, which injects a fault and ends with a
// verdict. The verdict comes from package workload, which does not trust the agents: it compares
// the acknowledged writes with the rows on every node. A script can have more expectations, for
// example that no write fails or that no node needs a rewind. Unmet expectations are listed in the
// result, whose verdict is then "broken".
//
// All files are in one temporary directory. The directory and all processes are removed at the end,
// even after an interrupt. If the demo is killed, a child process called the sweeper sees its
// standard input close, waits briefly for the nodes to stop, and removes whatever is left.
package demo
