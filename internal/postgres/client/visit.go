package client

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// Visit logs in at a Unix socket without a password, runs a query, and returns the first column of its
// last row. It sends the login, the query and the logout in one write, so the session never waits for
// this process and cannot linger in its database.
//
// A backend that waits for a lock does not notice a closed connection. Visit therefore returns the
// backend's PID even with an error, so that the caller can terminate it. The PID is zero if it is unknown.
func Visit(ctx context.Context, socket string, purpose Purpose, parameters map[string]string, query string) (value string, pid int, _ error) {
	conn, err := Target{Network: "unix", Address: socket, Database: parameters["database"], Purpose: purpose}.Dial(ctx)
	if err != nil {
		return "", 0, err
	}
	defer conn.Close()                                          //nolint:errcheck // a failed close loses no data
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // interrupts a read or write
	if pid, err = backendPID(conn); err != nil {
		return "", 0, err
	}
	frontend := pgproto3.NewFrontend(conn, conn)
	frontend.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: parameters})
	frontend.Send(&pgproto3.Query{String: query})
	frontend.Send(&pgproto3.Terminate{})
	if err := frontend.Flush(); err != nil {
		return "", pid, err
	}
	for ready := 0; ready < 2; { // once after the login, and once after the query
		message, err := frontend.Receive()
		if err != nil {
			return "", pid, fmt.Errorf("could not read the response: %w", err)
		}
		switch m := message.(type) {
		case *pgproto3.ErrorResponse:
			return "", pid, pgconn.ErrorResponseToPgError(m)
		case *pgproto3.DataRow:
			if len(m.Values) > 0 {
				value = string(m.Values[0])
			}
		case *pgproto3.ReadyForQuery:
			ready++
		}
	}
	return value, pid, nil
}
