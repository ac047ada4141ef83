package diagnose

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/pg"
)

// TestDialFault verifies that the message names one cause, although the driver reports separate
// attempts with and without TLS.
func TestDialFault(t *testing.T) {
	t.Parallel()
	const address = "10.0.0.1:5432"
	refused := &net.OpError{Op: "dial", Net: "tcp", Addr: &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 5432}, Err: syscall.ECONNREFUSED}
	for _, tt := range []struct {
		err, kind error
		want      string
	}{
		{
			fmt.Errorf("failed to connect to `user=r`:\n\t10.0.0.1: tls error: %w\n\t10.0.0.1: %w", refused, refused), pg.ErrUnreachable,
			"server is unreachable: dial tcp 10.0.0.1:5432: connection refused: " + reachRemedy,
		},
		{
			fmt.Errorf("connection to 10.0.0.1:5432 took longer than 2s: %w: failed to connect to `user=r`:\n\t10.0.0.1: %w", context.DeadlineExceeded, refused),
			pg.ErrUnreachable, "server is unreachable: connection to 10.0.0.1:5432 took longer than 2s: context deadline exceeded: " + reachRemedy,
		},
		{
			fmt.Errorf("failed to connect to `user=r`:\n\t10.0.0.1: no TLS\n\t10.0.0.1: failed SASL auth: %w",
				&pgconn.PgError{Severity: "FATAL", Message: "password authentication failed", Code: "28P01"}),
			pg.ErrPassword, address + ": password rejected: FATAL: password authentication failed (SQLSTATE 28P01): " + passwordRemedy,
		},
	} {
		err := DialFault(address, tt.err)
		require.EqualError(t, err, tt.want)
		require.ErrorIs(t, err, tt.kind)
		require.Equal(t, errors.Is(tt.kind, pg.ErrUnreachable), errors.Is(err, syscall.ECONNREFUSED), "errors.Is must match the underlying error")
	}
}
