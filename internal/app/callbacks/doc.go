// Package callbacks runs user-defined commands when a node's PostgreSQL server starts, stops or
// changes its role, and opens or closes a connection pooler to match the role. The node never waits
// for these commands. They see only the latest state, and a command that is still running for an
// older state is killed.
package callbacks
