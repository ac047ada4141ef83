package pgctl_test

import (
	"context"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/pg/pgctl"
)

// A node is a witness if its controller is one.
func ExampleNewWitness() { //nolint:testableexamples // needs a cluster and runs until it is stopped
	run := func(ctx context.Context, store dcs.Store, replicationPassword string) error {
		witness, err := pgctl.NewWitness(pgctl.WitnessConfig{
			Dir:                 "/var/lib/witness/wal",
			StateDir:            "/var/lib/witness/state",
			ListenHost:          "10.0.0.3",
			Port:                5432,
			ReplicationPassword: replicationPassword,
		})
		if err != nil {
			return err
		}
		defer witness.Close() //nolint:errcheck // the node has stopped it by then
		disk, err := ha.FileDisk("/var/lib/witness/agent")
		if err != nil {
			return err
		}
		node, err := ha.NewNode(ha.NodeConfig{
			Cluster: "orders", Name: "db3", Host: "10.0.0.3", Port: 5432,
			Store: store, Postgres: witness, Disk: disk,
		})
		if err != nil {
			return err
		}
		return node.Run(ctx)
	}
	_ = run
}
