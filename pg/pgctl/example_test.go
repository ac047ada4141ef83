package pgctl_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// This example creates a standby of a running primary. It clones the primary, sets the synchronous
// standbys that will apply if this server is promoted, and starts the server.
func ExampleController_Clone() { //nolint:testableexamples // requires a running primary
	ctx := context.Background()
	server, err := pgctl.New(pgctl.Config{
		DataDir:             "/var/lib/postgresql/pghad/data",
		StateDir:            "/var/lib/postgresql/pghad/state",
		ListenHost:          "10.0.0.2",
		ReplicationPassword: os.Getenv("REPLICATION_PASSWORD"),
		HBA:                 []string{"host all all 10.0.0.0/8 scram-sha-256"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close() //nolint:errcheck // error handling is omitted for brevity

	primary := pg.Upstream{Host: "10.0.0.1", Port: 5432, Name: "node2.1"}
	floor, err := server.Clone(ctx, primary)
	if err != nil {
		log.Fatal(err) //nolint:gocritic // the example exits here
	}
	fmt.Println("minimum recovery point:", floor)
	if err := server.SetSync(ctx, pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{"node1.1", "node3.1"}}); err != nil {
		log.Fatal(err)
	}
	if err := server.StartStandby(ctx, primary); err != nil {
		log.Fatal(err)
	}
}

// This example initializes a new server, starts it as a primary, opens client access and stops it
// again. In a real cluster, package ha makes these calls.
func ExampleController() { //nolint:testableexamples // requires the PostgreSQL binaries
	ctx := context.Background()
	server, err := pgctl.New(pgctl.Config{
		DataDir:             "/var/lib/postgresql/pghad/data",
		StateDir:            "/var/lib/postgresql/pghad/state",
		ReplicationPassword: os.Getenv("REPLICATION_PASSWORD"),
		Parameters:          map[string]string{"shared_buffers": "1GB"},
		HBA:                 []string{"host all all 10.0.0.0/8 scram-sha-256"},
	})
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close() //nolint:errcheck // error handling is omitted for brevity

	run := func(warrant pg.Warrant) error { // such as a *lock.Lease
		if err := server.Init(ctx); err != nil {
			return err
		}
		// The guard stops the primary at the deadline, so keep extending it while the lease is valid.
		if err := server.SetDeadline(ctx, func() time.Duration { return 10 * time.Second }); err != nil {
			return err
		}
		if err := server.StartPrimary(ctx, warrant, pg.SyncSetting{}); err != nil {
			return err
		}
		if err := server.OpenGate(ctx); err != nil {
			return err
		}
		status, err := server.Status(ctx)
		fmt.Println(status.Process, status.Role, status.Timeline, err)
		return server.Stop(ctx, pg.StopFast)
	}
	_ = run
}

// This example waits for the server to crash, without polling.
func ExampleController_WaitChange() { //nolint:testableexamples // requires a running server
	watch := func(ctx context.Context, server *pgctl.Controller) error {
		status, err := server.Status(ctx)
		for err == nil {
			if status.Process == pg.ProcessCrashed {
				return fmt.Errorf("PostgreSQL crashed: %s", status.Err)
			}
			if _, err = server.WaitChange(ctx, status.Generation); err == nil {
				status, err = server.Status(ctx)
			}
		}
		return err
	}
	_ = watch
}
