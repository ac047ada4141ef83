package clusterview

import (
	"context"

	"github.com/pghad/pghad/internal/inspect"
	"github.com/pghad/pghad/pg/pgctl"
)

// Ping checks, with a short timeout, whether the PostgreSQL server at address responds. Its
// connections count toward the process's limit for hanging backends.
func Ping(ctx context.Context, address string) error {
	return inspect.WithTimeout(pgctl.Ping)(ctx, address)
}
