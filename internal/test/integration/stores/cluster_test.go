// Package stores_test runs clusters of real processes on the stores that keep a cluster in a single
// object: Kubernetes, Consul, S3 and DynamoDB.
package stores_test

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// waitTimeout limits the wait for events that normally occur within seconds.
const waitTimeout = 2 * time.Minute

// TestMain reaps the orphaned processes of killed nodes.
func TestMain(m *testing.M) {
	code := testbed.RunTests(m)
	if programDir != "" {
		_ = os.RemoveAll(programDir) // best effort
	}
	os.Exit(code)
}

// programDir is the directory that contains the built binaries.
var programDir string

// program builds pghad once and returns its path.
var program = sync.OnceValues(func() (path string, err error) {
	if programDir, err = testbed.MakeDir("pghad-stores-"); err != nil {
		return "", err
	}
	return testbed.Build(context.Background(), programDir, "pghad", "pghad-guard")
})

// start starts a cluster on a store and waits until it is healthy.
func start(tb testing.TB, store *testbed.Store, cfg testbed.ClusterConfig) (c *testbed.Cluster, leader string) {
	tb.Helper()
	var err error
	cfg.Binary, err = program()
	require.NoError(tb, err)
	cfg.Store, cfg.Parameters = store, map[string]string{"shared_buffers": "16MB"}
	return testbed.StartCluster(tb, cfg)
}

// await polls until check returns nil.
func await(tb testing.TB, what string, check func(ctx context.Context) error) {
	tb.Helper()
	testbed.Await(tb, waitTimeout, 100*time.Millisecond, what, check)
}
