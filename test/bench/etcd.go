package main

import (
	"context"

	"github.com/pghad/pghad/internal/test/testbed"
)

// etcd is the store of one Patroni cluster: a single server with etcd's default timing.
type etcd struct {
	*testbed.Store

	dir string
}

// startEtcd creates dir and starts an etcd server in it, on its own host.
func startEtcd(ctx context.Context, dir string, network *testbed.Net) (*etcd, error) {
	server, err := testbed.NewStore(testbed.StoreConfig{Dir: dir, Net: network, Settings: []string{"--heartbeat-interval=100", "--election-timeout=1000"}})
	if err != nil {
		return nil, err
	}
	return &etcd{Store: server, dir: dir}, server.Start(ctx)
}

func (e *etcd) components(nodes machines) components {
	return components{nodes: nodes, store: &testbed.Machine{Dir: e.dir}, storeHosts: e.Hosts}
}
