package clusterview

import (
	"context"
	"fmt"
	"time"

	"github.com/pghad/pghad/pg/pgctl"
)

// pingTimeout is the timeout for a ping of a PostgreSQL server.
const pingTimeout = 1500 * time.Millisecond

// errPingTimeout is the cause of a ping that timed out.
var errPingTimeout = fmt.Errorf("no response within %s", pingTimeout)

// Ping checks, with a short timeout, whether the PostgreSQL server at address responds.
func Ping(ctx context.Context, address string) error {
	requestCtx, cancel := context.WithTimeoutCause(ctx, pingTimeout, errPingTimeout)
	defer cancel()
	return pgctl.Ping(requestCtx, address)
}
