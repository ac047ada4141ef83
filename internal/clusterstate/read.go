package clusterstate

import (
	"context"
	"fmt"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
)

// List reads all keys of a cluster in a single store request. The caller sets the timeout.
func List(ctx context.Context, store dcs.Store, keys record.Keys) ([]dcs.KV, error) {
	kvs, err := store.List(ctx, keys.Prefix())
	if err != nil && !strings.Contains(err.Error(), keys.Prefix()) { // most stores already name the prefix
		err = fmt.Errorf("could not list %s: %w", keys.Prefix(), err)
	}
	return kvs, err
}

// Read reads and decodes the records of a cluster. Callers that read repeatedly should keep a
// stored.Reader and pass it the result of List instead.
func Read(ctx context.Context, store dcs.Store, keys record.Keys) (stored.Cluster, error) {
	kvs, err := List(ctx, store, keys)
	if err != nil {
		return stored.Cluster{}, err
	}
	return stored.Parse(keys, kvs), nil
}
