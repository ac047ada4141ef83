package pgctl

import (
	"context"

	"github.com/pghad/pghad/internal/pgping"
	"github.com/pghad/pghad/internal/postgres/client"
)

// Ping returns nil if a PostgreSQL server responds to a new connection at address, given as
// "host:port". It needs no credentials and leaves nothing in the server's log. It does not check
// whether the server accepts sessions or writes. Use ctx to set a timeout.
func Ping(ctx context.Context, address string) error {
	return pgping.Via(ctx, address, client.Target{Network: "tcp", Address: address, Purpose: "ping"}.Dial)
}
