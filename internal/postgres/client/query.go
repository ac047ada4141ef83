package client

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// Server opens sessions on a server; see pgctl.Controller.Connect.
type Server func(ctx context.Context, database string) (*pgconn.PgConn, error)

// Query runs statements in a new session, and returns the rows of all of them.
func (s Server) Query(ctx context.Context, database, statements string) ([][]string, error) {
	conn, err := s(ctx, database)
	if err != nil {
		return nil, err
	}
	defer conn.Close(ctx) //nolint:errcheck // the statements have finished
	return Query(ctx, conn, statements)
}

// Query is like Server.Query for an open session. NULL is returned as "".
func Query(ctx context.Context, conn *pgconn.PgConn, statements string) (rows [][]string, _ error) {
	results, err := conn.Exec(ctx, statements).ReadAll()
	for _, result := range results {
		for _, values := range result.Rows {
			row := make([]string, len(values))
			for i, value := range values {
				row[i] = string(value)
			}
			rows = append(rows, row)
		}
	}
	return rows, err
}
