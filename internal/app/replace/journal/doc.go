// Package journal implements data replacement: the data of one node takes the place of every
// other copy in the cluster. The new data comes from pg_upgrade, from a backup, or from retired data
// that an operator takes back.
//
// The node that makes the replacement records each phase on disk before it starts the phase, so the
// next command or the next start of the agent can resume or abandon the work. The replacement takes
// effect with a single transaction in the store. The other nodes then retire their data and clone
// the new primary. Retired data is kept until an operator finishes the replacement.
//
// A witness follows a replacement in the same way, with its WAL in place of a data directory.
//
// A replacement covers only the commits from before the operator's confirmation. If the cluster may
// have accepted later commits, the replacement is void, and the node returns to its old data.
//
// This package performs the file operations. Package safeguard makes the decisions.
package journal
