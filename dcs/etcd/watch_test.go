package etcd_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestWatchReconnects ends the first stream in every way that a server can, and verifies what the
// reader receives.
func TestWatchReconnects(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		end  func(stream pb.Watch_WatchServer) error
		lost string // expected error substring, or empty for no error
	}{
		{
			"compacted",
			func(stream pb.Watch_WatchServer) error {
				return stream.Send(&pb.WatchResponse{Canceled: true, CompactRevision: 5})
			},
			"",
		},
		{
			"canceled",
			func(stream pb.Watch_WatchServer) error {
				return stream.Send(&pb.WatchResponse{Canceled: true, CancelReason: "permission denied"})
			},
			"permission denied",
		},
		{
			"no leader",
			func(pb.Watch_WatchServer) error { return rpctypes.ErrGRPCNoLeader },
			"no leader",
		},
		{
			"end of stream",
			func(pb.Watch_WatchServer) error { return nil },
			"EOF",
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			heard := make(chan struct{})
			f := &fakeServer{}
			f.answer = func(ctx context.Context) error {
				if f.calls.Load() > 1 { // keep the second list from replacing the error
					select {
					case <-heard:
					case <-ctx.Done():
					}
				}
				return ctx.Err()
			}
			f.follow = func(n int64, stream pb.Watch_WatchServer) error {
				if err := stream.Send(&pb.WatchResponse{Created: true}); err != nil {
					return err
				}
				if n == 1 {
					return tc.end(stream)
				}
				kv := &mvccpb.KeyValue{Key: []byte("/k"), ModRevision: 9, CreateRevision: 9}
				err := stream.Send(&pb.WatchResponse{Events: []*mvccpb.Event{{Type: mvccpb.Event_PUT, Kv: kv}}})
				<-stream.Context().Done()
				return err
			}
			_, endpoint := startFake(t, f)
			updates := open(t, etcd.Config{Endpoints: []string{endpoint}}).Watch(t.Context(), "/")
			if tc.lost != "" {
				u := await(t, updates, func(u dcs.Update) bool { return u.Err != nil })
				requireOnly(t, u.Err, dcs.ErrUnavailable)
				require.ErrorContains(t, u.Err, tc.lost)
			}
			close(heard)
			await(t, updates, func(u dcs.Update) bool {
				require.NoError(t, u.Err)
				return len(u.KVs) == 1
			})
			require.EqualValues(t, 2, f.calls.Load(), "the keys must be listed again")
		})
	}
}

// TestWatchOpenTimeout verifies that a watch reports an error if the server accepts the request but
// never responds.
func TestWatchOpenTimeout(t *testing.T) {
	t.Parallel()
	asked := make(chan struct{}, 1)
	f := &fakeServer{answer: func(context.Context) error { return nil }}
	f.follow = func(_ int64, stream pb.Watch_WatchServer) error {
		asked <- struct{}{}
		<-stream.Context().Done()
		return nil
	}
	_, endpoint := startFake(t, f)
	mock := clock.NewMock()
	ctx, cancel := context.WithCancel(t.Context())
	updates := open(t, etcd.Config{Endpoints: []string{endpoint}, Clock: mock}).Watch(ctx, "/")
	<-asked
	mock.Add(etcd.OpenTimeout)
	u := await(t, updates, func(u dcs.Update) bool { return u.Err != nil })
	requireOnly(t, u.Err, dcs.ErrUnavailable)
	require.ErrorContains(t, u.Err, "was not opened")
	cancel()
	_, isOpen := <-updates
	require.False(t, isOpen)
}

// TestRenewalConfirmsWatch verifies that a renewal sets AsOf on the state that a watch delivered,
// even if unrelated keys are being written.
func TestRenewalConfirmsWatch(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := open(t, etcd.Config{Endpoints: server.Endpoints()})
	session, err := s.NewSession(t.Context(), time.Minute)
	require.NoError(t, err)
	rev, err := dcs.Create(t.Context(), s, "/mine/lock", []byte("1"), session.ID())
	require.NoError(t, err)
	prover, proves := session.(dcs.Prover)
	require.True(t, proves)
	updates := s.Watch(t.Context(), "/mine/")
	others := s.Watch(t.Context(), "/none/")
	require.Zero(t, (<-updates).AsOf, "the initial list has no AsOf time")
	require.Empty(t, (<-others).KVs)
	for _, watch := range []<-chan dcs.Update{updates, others} { // a watch is confirmed only once its stream is registered
		require.Eventually(t, func() bool {
			return prover.RenewIf(t.Context(), []dcs.Guard{dcs.At("/mine/lock", rev)}) == nil && len(watch) > 0
		}, testTimeout, time.Millisecond)
	}
	last := time.Now()
	for range 3 {
		_, err = dcs.Put(t.Context(), s, "/others/k", []byte("2"))
		require.NoError(t, err)
		before := time.Now()
		require.NoError(t, prover.RenewIf(t.Context(), []dcs.Guard{dcs.At("/mine/lock", rev)}))
		u := await(t, updates, func(u dcs.Update) bool { return u.AsOf.After(last) })
		require.False(t, u.AsOf.Before(before))
		require.Len(t, u.KVs, 1)
		require.Empty(t, await(t, others, func(u dcs.Update) bool { return !u.AsOf.Before(before) }).KVs)
		last = u.AsOf
	}
	require.ErrorIs(t, prover.RenewIf(t.Context(), []dcs.Guard{dcs.At("/mine/lock", rev+1)}), dcs.ErrConflict)
}

// TestLargeWatchCombinesChanges verifies that a watch of many keys is not copied for every write.
func TestLargeWatchCombinesChanges(t *testing.T) {
	t.Parallel()
	clk := clock.NewMock()
	s := open(t, etcd.Config{Endpoints: testbed.StartEtcd(t).Endpoints(), Clock: clk})
	const keys = 600
	for i := range keys / 100 {
		var txn dcs.Txn
		for k := range 100 {
			txn.Then = append(txn.Then, dcs.Op{Key: fmt.Sprintf("/many/%d/%d", i, k)})
		}
		_, err := s.Commit(t.Context(), txn)
		require.NoError(t, err)
	}
	large, small := s.Watch(t.Context(), "/many/"), s.Watch(t.Context(), "/many/new")
	require.Len(t, (<-large).KVs, keys)
	for i := range 20 {
		_, err := dcs.Put(t.Context(), s, fmt.Sprintf("/many/new%d", i), nil)
		require.NoError(t, err)
		await(t, small, func(u dcs.Update) bool { return len(u.KVs) == i+1 })
	}
	require.Empty(t, large)
	require.Eventually(t, func() bool {
		clk.Add(100 * time.Millisecond)
		return len(large) > 0 && len((<-large).KVs) == keys+20
	}, testTimeout, 50*time.Millisecond)
}
