package ha

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/internal/writelease"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/leasing"
)

func testMember(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// fakePeers gives promises for all members except those in the map, which do not respond.
type fakePeers map[string]bool

func (silent fakePeers) AskPromise(ctx context.Context, peer Peer, ask PromiseRequest) (Promise, error) {
	if silent[peer.Name] {
		<-ctx.Done()
		return Promise{}, errors.New("no answer")
	}
	return Promise{Given: true, Member: ask.Member}, nil
}

// testLease is a write lease together with its underlying lock lease.
type testLease struct {
	*writelease.Lease
	lease  *lock.Lease
	timing leasing.Timing
}

// newTestLease returns a write lease for a quorum with the members b and c and the given k.
func newTestLease(t *testing.T, k int) testLease {
	t.Helper()
	store := memory.New(memory.Config{Clock: clock.New()})
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store.Client("a"), Clock: clock.New()})
	require.NoError(t, err)
	lease, err := locker.TryAcquire(t.Context(), "/leader", []byte("a"))
	require.NoError(t, err)
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a"), Members: []quorum.Member{testMember("b"), testMember("c")}, K: k}
	w := writelease.New(locker, lease, recorded, PromiseRequest{Term: 7, Nonce: "x", Primary: testMember("a"), For: 10 * time.Second}, 0)
	w.Seen(true, false, []Peer{{Name: "b", APIURL: "b"}, {Name: "c", APIURL: "c"}})
	t.Cleanup(func() { require.NoError(t, locker.Close(context.WithoutCancel(t.Context()))) })
	return testLease{w, lease, leasing.LockerOf(locker).Timing()}
}

// loseLease ends the lock lease, as a store outage eventually would.
func loseLease(t *testing.T, w testLease) {
	t.Helper()
	require.NoError(t, w.lease.Release(t.Context()))
}
