// Package clusterstate reads and interprets the records of a cluster: the votes of an election,
// which nodes have seen newer records than the store contains, and whether clients can write. Nodes
// use it for their decisions, and the CLI and REST API use it for their output, so they all agree.
//
// All functions are pure except List, Read and Reading.Probe.
package clusterstate
