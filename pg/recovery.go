package pg

import "context"

// RecoveryChecker is an optional interface of a Controller. Before ha.Node restarts a crashed
// primary in place, it uses this interface to verify that the primary still has all the WAL that
// its standbys received. Without this check, restarting a primary whose WAL is damaged can lose
// acknowledged commits.
type RecoveryChecker interface {
	// RecoveryEnd returns the position at which crash recovery of the stopped server would end,
	// without changing the data directory. It validates every record since the last checkpoint. The
	// pages of an incomplete last record are included, because PostgreSQL keeps them and standbys
	// may have received them.
	RecoveryEnd(ctx context.Context) (Position, error)

	// StandbyEnd returns the end of the WAL that the given standby has flushed, together with the
	// timeline that it is replaying. It returns an error if the server is not a standby of this
	// cluster. It also returns an error if the standby may have more WAL than it can report,
	// because it is still connected to an upstream or has not finished replaying its local WAL
	// since it started. StandbyEnd is safe for concurrent use.
	StandbyEnd(ctx context.Context, up Upstream) (Position, error)
}
