// Package preflight checks whether a node can run with its configuration on this host.
//
// One list of checks, in checklist.go, serves three callers. Start runs it when an agent starts,
// Check runs it for pghad check, and Watch repeats it on a running node for the cluster's health.
// Each entry specifies how these callers treat it.
//
// Watch runs one round of checks at a time, and reports a round that takes over a minute. Every 10
// s, it checks the directories, the saved state, the executables and the addresses. It repeats the
// expensive checks only when the cluster-wide configuration changes, or when the size, modification
// time, owner or mode of a file that they use changes. Those files include PostgreSQL's library
// directory. A check that fails is retried after 10 s, and then at increasing intervals of up to 5
// minutes.
//
// An agent that starts while its server is already running as the primary must renew the leader
// lock before the lock expires. It therefore runs only the checks that protect the data at first,
// and the others after it has started. Even then, it cannot start with an invalid configuration
// file, without its keys, or without PostgreSQL's binaries.
package preflight
