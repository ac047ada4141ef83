package daemon

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// OwnNode returns the name and API address of the local node, based on its configuration.
func OwnNode(ctx context.Context, cfg *config.Config) (ha.Peer, error) {
	at, err := addressOf(ctx, cfg)
	if err != nil {
		return ha.Peer{}, err
	}
	_, advertise := cfg.API.Addresses(at.host)
	return ha.Peer{Name: cfg.Node, APIURL: api.URL(advertise, cfg.API.TLS.CertFile != "")}, nil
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
	if err := pgctl.Check(localServer(cfg)); errors.Is(err, pg.ErrParameter) {
		return cfg.Problem("postgres.parameters", config.InKeys(err.Error()))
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
