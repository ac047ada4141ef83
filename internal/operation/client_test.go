package operation_test

import (
	"testing"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/test/records"
	"github.com/pghad/pghad/internal/test/storefault"
)

// fakeCluster holds the records of a healthy cluster: a is the leader in term 8 on timeline 4, and
// b and c stream from it.
type fakeCluster struct {
	records.Cluster
	t       *testing.T
	cluster *memory.Cluster
	admin   dcs.Store
	keys    record.Keys
}

var members = []quorum.Member{{Node: "a", Incarnation: "1"}, {Node: "b", Incarnation: "1"}, {Node: "c", Incarnation: "1"}}

func newFakeCluster(t *testing.T) *fakeCluster {
	t.Helper()
	keys, err := record.NewKeys("service", "test")
	require.NoError(t, err)
	cluster := memory.New(memory.Config{Clock: clock.New()})
	t.Cleanup(cluster.Close)
	d := &fakeCluster{t: t, cluster: cluster, admin: cluster.Client("admin"), keys: keys}
	d.Cluster = records.New(t, d.admin, keys)
	return d
}

// operator returns a Client with its own store connection, into which faults can be injected.
func (d *fakeCluster) operator(name string) (*operation.Client, *storefault.Store) {
	d.t.Helper()
	store := storefault.New(d.cluster.Client(name))
	o, err := operation.NewClient(operation.Config{Store: store, Keys: d.keys})
	require.NoError(d.t, err)
	return o, store
}
