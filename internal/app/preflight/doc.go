// Package preflight checks whether a node can run with its configuration on this host.
//
// One list of checks, in checklist.go, serves three callers. Start runs it when an agent starts,
// Check runs it for pghad check, and Watch repeats it on a running node for the cluster's health.
// Each entry specifies how these callers treat it.
package preflight
