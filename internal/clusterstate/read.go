package clusterstate

import (
	"context"
	"fmt"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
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
// record.Reader and pass it the result of List instead.
func Read(ctx context.Context, store dcs.Store, keys record.Keys) (record.Cluster, error) {
	kvs, err := List(ctx, store, keys)
	if err != nil {
		return record.Cluster{}, err
	}
	return record.Parse(keys, kvs), nil
}
