package daemon

import (
	"context"
	"errors"
	"log/slog"
	"maps"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// CheckChange is like CheckParameters, but also rejects a change after which the other nodes could no
// longer connect to this one.
func CheckChange(ctx context.Context, before, after *config.Config) error {
	if err := CheckParameters(after); err != nil || after.Node == "" || after.Postgres.DataDir == "" {
		return err
	}
	at, err := addressOf(ctx, after)
	if err != nil {
		return nil //nolint:nilerr // every node repeats the check before it applies the change
	}
	return checkTLSChange(before, after, at.host)
}

// checkTLSChange returns an error if a change introduces a TLS failure that Check would report for the
// node at host. A failure that exists already blocks no change, because the change may be part of its repair.
func checkTLSChange(before, after *config.Config, host string) error {
	if !after.Witness.Enabled && !maps.Equal(before.Postgres.Parameters, after.Postgres.Parameters) {
		if err := pgctl.CheckTLS(localServer(after), host); errors.Is(err, pg.ErrParameter) && pgctl.CheckTLS(localServer(before), host) == nil {
			return after.Problem("postgres.parameters", config.InKeys(err.Error()))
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

// checkRecord validates a proposed cluster-wide configuration, merged with this node's own.
func (s *settings) checkRecord(merged *config.Config) error {
	if err := CheckParameters(merged); err != nil {
		return err
	}
	return checkTLSChange(s.current.Load(), merged, s.host)
}
