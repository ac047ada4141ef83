package postgres

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/pghad/pghad/dcs"
)

// guardColumns holds the guards of a batch as the array parameters of failedGuardsSQL.
type guardColumns struct {
	requests           []int32
	keys, sessions     []string
	revisions, created []int64
}

// add appends the guards of a request. An absent key is encoded as two zero revisions.
func (c *guardColumns) add(request int, guards []dcs.Guard, owned *ownedKeys) {
	for _, g := range guards {
		c.requests = append(c.requests, int32(request)) //nolint:gosec // at most maxBatchRequests
		c.keys = append(c.keys, g.Key)
		c.revisions = append(c.revisions, bigint(g.Revision))
		c.created = append(c.created, bigint(g.Created))
		c.sessions = append(c.sessions, string(owned.sessionOf(g.Key, max(g.Revision, g.Created))))
	}
}

// args returns the query parameters $1 to $4, followed by the given additional parameters.
func (c *guardColumns) args(more ...any) []any {
	return append([]any{c.keys, c.revisions, c.created, c.sessions}, more...)
}

// conflict returns the index of the request that the nth guard (counting from 1) belongs to, and
// the error to report for that guard.
func (c *guardColumns) conflict(n int) (request int, err error) {
	i := n - 1
	problem := "was modified or deleted"
	if c.revisions[i] == 0 && c.created[i] == 0 {
		problem = "already exists"
	}
	return int(c.requests[i]), fmt.Errorf("key %s %s: %w", c.keys[i], problem, dcs.ErrConflict)
}

// bigint converts a revision to its column type.
func bigint(r dcs.Revision) int64 {
	return int64(r) //nolint:gosec // a revision that overflows becomes negative and matches no row
}

// checkRequest evaluates guards without writing.
type checkRequest struct {
	guards []dcs.Guard

	conflict error
}

// check returns [dcs.ErrConflict] if one of the guards does not hold.
func (s *Store) check(ctx context.Context, c call, guards []dcs.Guard) error {
	r := &checkRequest{guards: guards}
	if err := s.checks.do(ctx, c, r); err != nil {
		return err
	}
	return s.callError(ctx, c, r.conflict)
}

// sendChecks runs all requests in one query.
func (s *Store) sendChecks(ctx context.Context, conn *pgx.Conn, requests []*checkRequest, _ func()) error {
	var (
		guards  guardColumns
		standby bool
		failed  []int
	)
	for i, r := range requests {
		guards.add(i, r.guards, &s.owned)
	}
	args := append([]any{s.replanMode}, guards.args()...)
	if err := conn.QueryRow(ctx, s.sql.check, args...).Scan(&standby, &failed); err != nil {
		return err
	}
	if standby {
		return errStandby
	}
	for _, n := range failed {
		i, err := guards.conflict(n)
		requests[i].conflict = err
	}
	return nil
}
