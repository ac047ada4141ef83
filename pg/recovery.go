package pg

import "context"

// RecoveryChecker is an optional interface of a Controller. With it, ha.Node verifies that a
// crashed primary still has all the WAL that its standbys received before it restarts that primary
// in place. Without it, a primary whose WAL is damaged can restart without acknowledged commits.
type RecoveryChecker interface {
	// RecoveryEnd returns the position at which crash recovery of the stopped server would end,
	// without changing the data directory. It validates every record since the last checkpoint. The
	// pages of an incomplete last record are included, because PostgreSQL keeps them and standbys
	// may have received them.
	RecoveryEnd(ctx context.Context) (Position, error)

	// StandbyEnd returns the end of the WAL that the standby at up has flushed. It returns an error
	// if the server is not a standby of this cluster, or if it may hold more WAL than it can report:
	// it is still connected to an upstream, or has not finished replaying its local WAL since it
	// started. The timeline is the one being replayed. StandbyEnd is safe for concurrent use.
	StandbyEnd(ctx context.Context, up Upstream) (Position, error)
}
