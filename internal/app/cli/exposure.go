package cli

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/spf13/cobra"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/pg"
)

// This file lets init and migrate report an unprotected store before any node starts. pghad check
// reports all other problems with the store.

func addTrustedNetworkFlag(cmd *cobra.Command, trusted *bool) {
	cmd.Flags().BoolVar(trusted, "trusted-network", false, "set trusted_network: only trusted hosts can reach the store and the API, so they need no login or TLS")
}

// refuseExposedStore returns an error if the store that the flags of init describe is unprotected.
func refuseExposedStore(ctx context.Context, wanted setup.Store, flags initFlags) error {
	file := func(name string) string { return *flags.storeFiles[name] }
	cfg := &config.Config{Cluster: flags.cluster, DCS: config.DCS{
		Type: wanted.Type, Endpoints: wanted.Endpoints, Bucket: wanted.Bucket, Table: wanted.Table,
		Username: wanted.Username, PasswordFile: file("store-password"),
		TLS: config.TLS{CAFile: file("store-ca.crt"), CertFile: file("store.crt"), KeyFile: file("store.key")},
	}}
	if wanted.Type == config.StoreEmbedded {
		return nil
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil
	}
	defer store.Close() //nolint:errcheck // it has sent nothing
	if err := dcs.Exposure(store); err != nil {
		return &usageError{fmt.Errorf("%w; use TLS with --store-cert or --store-username, omit --store for the embedded store, "+
			"or add --trusted-network if only trusted hosts can reach it", err)}
	}
	return nil
}

// exposureOf describes the unprotected store and API of a configuration.
func exposureOf(ctx context.Context, text string) []pg.Warning {
	cfg, err := config.Load(config.Options{File: "converted", Text: []byte(text)})
	if err != nil {
		return nil
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil
	}
	defer store.Close() //nolint:errcheck // it has sent nothing
	host, _ := cfg.Postgres.Reached()
	return preflight.ExposureWarnings(cfg, store, host)
}
