// Package guarded implements conditional writes for the conformance suite and the tests of stores.
package guarded

import (
	"context"
	"fmt"

	"github.com/pghad/pghad/dcs"
)

// Delete removes a key if its last write has revision rev, which must not be zero. It returns
// dcs.ErrConflict if the key was changed or deleted, and otherwise the errors of dcs.Store.Commit.
func Delete(ctx context.Context, s dcs.Store, key string, rev dcs.Revision) error {
	_, err := s.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{{Key: key, Revision: rev}},
		Then: []dcs.Op{{Key: key, Delete: true}},
	})
	return err
}

// Settle resolves an unknown outcome after dcs.ErrAmbiguous. It reads the key and rewrites the same
// value, guarded by the revision that it read and bound to the same session. After it succeeds, no
// earlier write that was guarded by the key's revision can be applied, so the caller can rely on
// the returned value.
//
// dcs.ErrNotFound means that the key does not exist. A delayed creation may then still be applied,
// which can only be prevented by creating the key. dcs.ErrConflict means that the key was written
// concurrently, and Settle can be retried. Other errors come from dcs.Store.Get and dcs.Store.Commit.
func Settle(ctx context.Context, s dcs.Store, key string) (dcs.KV, error) {
	kv, err := s.Get(ctx, key)
	if err != nil {
		return dcs.KV{}, fmt.Errorf("settle %s: %w", key, err)
	}
	rev, err := dcs.CompareAndSwap(ctx, s, key, kv.Revision, kv.Value, kv.Session)
	if err != nil {
		return dcs.KV{}, fmt.Errorf("settle %s: %w", key, err)
	}
	kv.Revision = rev
	return kv, nil
}
