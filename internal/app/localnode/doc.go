// Package localnode derives from a node's configuration what the agent, its checks and the commands
// must agree on: the node's addresses, the settings of its PostgreSQL controller and its REST API,
// and the version of the cluster-wide configuration that it starts with.
package localnode
