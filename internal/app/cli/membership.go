package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/setup"
	"github.com/pghad/pghad/internal/stored"
)

// refreshMembers updates a cluster description with the current members of the embedded etcd. If
// the store is unavailable, it uses the members that this node saw last, if any, and returns nil.
func refreshMembers(ctx context.Context, place setup.Place, cluster *setup.Cluster) []embedded.Info {
	cfg, err := config.Load(config.Options{File: place.File, Client: true})
	if err != nil || cluster.Store.Type != config.StoreEmbedded {
		return nil // The caller has already loaded the file.
	}
	live, err := embedded.Members(ctx, cfg)
	members := live
	if saved := embedded.Current(cfg); err != nil && saved != cfg {
		for _, name := range slices.Sorted(maps.Keys(saved.DCS.Embedded.Members)) {
			members = append(members, embedded.Info{Node: name, URL: saved.DCS.Embedded.Members[name]})
		}
	}
	var nodes []setup.Node
	for _, m := range members {
		if m.Node != "" {
			nodes = append(nodes, setup.Node{Name: m.Node, Address: m.Address()})
		}
	}
	cluster.Refresh(nodes)
	return live
}

// checkJoin refuses a new member or a new address if the embedded etcd could not accept it.
func checkJoin(members []embedded.Info, cluster setup.Cluster, node setup.Node) error {
	unchanged := func(m embedded.Info) bool { return m.Node == node.Name && m.Address() == node.Address }
	if !slices.Contains(cluster.Store.Members, node.Name) || slices.ContainsFunc(members, unchanged) {
		return nil
	}
	if err := embedded.CheckJoin(members, node.Name); err != nil {
		return &outcomeError{code: ExitRefused, err: fmt.Errorf("cannot add or move node %s: %w", node.Name, err)}
	}
	return nil
}

// moveNode applies the addresses in a bundle to an existing node. The agent is stopped first, so
// that running join again after an interruption only has to start it.
func (a *app) moveNode(ctx context.Context, place setup.Place, bundle setup.Bundle) error {
	if place.Managed(ctx) {
		if err := place.Run(ctx, false, io.Discard, "systemctl", "stop", "pghad.service"); err != nil {
			return fmt.Errorf("systemctl stop pghad: %w", err)
		}
	} else {
		a.sayf("if pghad is running on this node, stop it; the new addresses take effect when it starts")
	}
	if err := bundle.Move(place); err != nil {
		return setupError(err)
	}
	a.sayf("updated the addresses of node %s in %s", bundle.Node, place.File)
	return nil
}

// checkJoined returns an error unless the node is registered at its configured address, and its
// member of the embedded etcd, if it needs one, votes. The node may still be cloning its data.
func checkJoined(ctx context.Context, cfg *config.Config, records stored.Cluster) error {
	own, _ := records.Member(cfg.Node)
	if host, _, err := own.Address(); err != nil || cfg.Postgres.ConnectAddress != "" && host != cfg.Postgres.ConnectAddress {
		return errors.New("this node has not registered its address in the store yet")
	}
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil
	}
	members, err := embedded.Members(ctx, cfg)
	if err != nil {
		return err
	}
	if embedded.IsSurplus(cfg, records, members) {
		return nil
	}
	isOwnVoter := func(m embedded.Info) bool {
		isOwn := m.Node == cfg.Node && m.URL == cfg.DCS.Embedded.Members[cfg.Node]
		return isOwn && m.Votes() && m.Responds()
	}
	if !slices.ContainsFunc(members, isOwnVoter) {
		return errors.New("this node is not a voting member of the embedded etcd yet; see pghad store members")
	}
	return nil
}
