package preflight

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strconv"
	"strings"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/configkey"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// CheckChange is like CheckParameters, but also rejects a change after which the other nodes could
// no longer connect to this one.
func CheckChange(ctx context.Context, before, after *config.Config) error {
	if err := CheckParameters(after); err != nil || after.Node == "" || after.Postgres.DataDir == "" {
		return err
	}
	at, err := localnode.AddressOf(ctx, after)
	if err != nil {
		return nil //nolint:nilerr // every node repeats the check before it applies the change
	}
	return CheckTLSChange(before, after, at.Host)
}

// CheckTLSChange returns an error if a change introduces a TLS failure that Check would report for
// the node at host. A failure that exists already blocks no change, because the change may be part
// of its repair.
func CheckTLSChange(before, after *config.Config, host string) error {
	if !after.Witness.Enabled && !maps.Equal(before.Postgres.Parameters, after.Postgres.Parameters) {
		err := pgctl.Inspect(localnode.LocalServer(after)).CheckTLS(host)
		if errors.Is(err, pg.ErrParameter) && pgctl.Inspect(localnode.LocalServer(before)).CheckTLS(host) == nil {
			return after.Problem("postgres.parameters", configkey.InKeys(err.Error()))
		}
	}
	if before.API.TLS == after.API.TLS {
		return nil
	}
	quiet := slog.New(slog.DiscardHandler)
	if err := checkCertificate(after, host, quiet); err != nil && checkCertificate(before, host, quiet) == nil {
		return err
	}
	return nil
}

// CheckParameters validates postgres.parameters with the local PostgreSQL binaries. It returns nil
// if they are missing or cannot be run; every node validates the parameters again before applying
// them. It also verifies that max_replication_slots leaves room for postgres.slots.
func CheckParameters(cfg *config.Config) error {
	if err := checkSlotCount(cfg); err != nil {
		return err
	}
	if cfg.Node == "" || cfg.Postgres.DataDir == "" || len(cfg.Postgres.Parameters) == 0 {
		return nil
	}
	if err := pgctl.Check(localnode.LocalServer(cfg)); errors.Is(err, pg.ErrParameter) {
		return cfg.ParameterProblem("postgres.parameters", configkey.InKeys(err.Error()))
	}
	return nil
}

func checkSlotCount(cfg *config.Config) error {
	const reserved = 4 // for two replicas, the archive and a clone
	limit := 16        // the value that pghad sets by default
	for name, value := range cfg.Postgres.Parameters {
		if n, err := strconv.Atoi(value); err == nil && strings.EqualFold(name, "max_replication_slots") {
			limit = n
		}
	}
	if count := len(cfg.Postgres.Slots); count > 0 && count+reserved > limit {
		return cfg.Problem("postgres.slots", fmt.Sprintf("lists %d slots, and pghad needs at least %d more, but max_replication_slots is %d; "+
			"raise postgres.parameters.max_replication_slots and restart PostgreSQL first", count, reserved, limit))
	}
	return nil
}
