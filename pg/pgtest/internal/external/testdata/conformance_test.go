package mycontroller

import (
	"testing"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
	"github.com/pghad/pghad/pg/pgtest"
)

// controller stands in for a controller of your own.
type controller struct{ pg.Controller }

func TestConformance(t *testing.T) {
	binDir, err := pgctl.FindBinDir()
	if err != nil {
		t.Fatal(err)
	}
	pgtest.Run(t, pgtest.Suite{
		BinDir: binDir,
		New: func(t *testing.T, host pgtest.Host) pg.Controller {
			server, err := pgctl.New(pgctl.Config{
				BinDir:              binDir,
				Name:                host.Name,
				DataDir:             host.DataDir,
				StateDir:            host.StateDir,
				ListenHost:          "127.0.0.1",
				Port:                host.Port,
				ReplicationUser:     host.ReplicationUser,
				ReplicationPassword: host.ReplicationPassword,
				InitArgs:            host.InitArgs,
				Parameters:          host.Parameters,
				HBA:                 host.HBA,
				StreamTimeout:       host.StreamTimeout,
				NoCommitModule:      true, // the recipes expect PostgreSQL's own handling of canceled commits
			})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = server.Close() })
			return controller{server}
		},
	})
}
