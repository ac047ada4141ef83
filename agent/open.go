package agent

import (
	"context"
	"errors"
	"log/slog"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/stores"
)

// Open returns the store, namespace and cluster of a node's configuration file, for the functions
// of package ha/admin. The environment is ignored. Open does not connect, and its errors match
// [ErrConfig]. The caller must close the store.
func Open(ctx context.Context, file string) (admin.Target, error) {
	if file == "" {
		return admin.Target{}, configError{errors.New("could not open the store: no configuration file given")}
	}
	cfg, err := config.LoadContext(ctx, config.Options{File: file, Client: true})
	if err != nil {
		return admin.Target{}, classify(err)
	}
	store, err := stores.Open(ctx, cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return admin.Target{}, classify(err)
	}
	return admin.Target{Store: store, Namespace: cfg.Namespace, Cluster: cfg.Cluster}, nil
}
