package operation

import (
	"context"
	"fmt"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
)

// ForgetCluster deletes all records of the cluster with the given system identifier, and returns
// how many it deleted. It deletes `initialize` last, so that an interrupted call can be repeated
// and no node mistakes the cluster for a new one in the meantime.
//
// It returns ErrRefused if a node is running or if the records now belong to another cluster.
func (c *Client) ForgetCluster(ctx context.Context, systemID string) (deleted int, err error) {
	now, err := c.Read(ctx)
	if err != nil {
		return 0, fmt.Errorf("forget the cluster: %w", err)
	}
	var present []string
	for _, h := range now.Members {
		present = append(present, h.Name)
	}
	switch {
	case len(present) > 0 || len(now.Alive) > 0 || now.Leader.Held():
		return 0, fmt.Errorf("forgetting the cluster %w: pghad is still running; stop it on all nodes first (%s)", ErrRefused, strings.Join(clusterstate.Nodes(now), ", "))
	case now.Initialize.Value != systemID:
		return 0, fmt.Errorf("forgetting the cluster %w: the records now belong to system identifier %s", ErrRefused, now.Initialize.Value)
	}
	kvs, err := clusterstate.List(ctx, c.cfg.Store, c.cfg.Keys)
	if err != nil {
		return 0, fmt.Errorf("forget the cluster: %w", err)
	}
	initialize := record.Rec[string]{Revision: now.Initialize.Revision}.Guard(c.cfg.Keys.Initialize())
	for _, kv := range kvs {
		if kv.Key == initialize.Key {
			continue
		}
		if err := c.forget(ctx, kv.Key, initialize, dcs.Guard{Key: c.cfg.Keys.Leader(), Absent: true}); err != nil {
			return deleted, err
		}
		deleted++
	}
	if now.Initialize.Exists() {
		if err := c.forget(ctx, initialize.Key, initialize); err != nil {
			return deleted, err
		}
		deleted++
	}
	return deleted, nil
}

// forget deletes one key, if it still exists.
func (c *Client) forget(ctx context.Context, key string, guards ...dcs.Guard) error {
	_, err := c.send(ctx, "forget "+key, dcs.Txn{If: guards, Then: []dcs.Op{{Key: key, Delete: true}}})
	if err != nil {
		return fmt.Errorf("forget the cluster: %w; run the command again", err)
	}
	return nil
}
