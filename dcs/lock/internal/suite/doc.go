// Package suite holds the tests of package lock.
//
// They run on etcd and ZooKeeper as well as in memory. In the directory of package lock, they would
// add those clients to the go.sum of every program that takes a lock, because go mod tidy follows
// the imports of a dependency's tests.
package suite
