// Package memory implements an in-process distributed configuration store. A Cluster acts as the
// server, and each Client is one node's connection to it.
//
// The implementation favors determinism over speed. Calls are applied atomically under one lock in
// order of arrival. Nothing depends on map iteration order, and goroutines are started only by
// timers and context cancellation. It therefore runs reproducibly inside a testing/synctest bubble.
//
// # Time
//
// Sessions expire according to the cluster's clock, and the clients' clocks do not matter. To
// simulate a node with a faulty clock, give that node, not the cluster, a different clock.
// Config.Linger delays session expiry, and Cluster.Expire forces it early.
//
// # Caller responsibilities
//
// Close the Cluster after all of its users have stopped, to stop the session timers and watches.
// Clients and sessions are safe for concurrent use. Config.Linger and Config.Changed are called
// with the cluster's lock held and must not call the cluster.
//
// # Faults
//
// This package models only a healthy store. To inject delays, lost messages, unknown outcomes,
// delayed writes and stale watches, wrap a client in another dcs.Store. Calls never block here, so
// the wrapper fully controls the timing of each request and reply.
package memory
