package etcd_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
)

// hang simulates an unresponsive member.
func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func returning(err error) func(context.Context) error {
	return func(context.Context) error { return err }
}

// TestCallsStickToMember verifies which responses from the first of two members make later calls
// switch to the second.
func TestCallsStickToMember(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer func(context.Context) error
		stays  bool
	}{
		"good":            {returning(nil), true},
		"lease not found": {returning(rpctypes.ErrGRPCLeaseNotFound), true},
		"too large":       {returning(rpctypes.ErrGRPCRequestTooLarge), true},
		"not permitted":   {returning(rpctypes.ErrGRPCPermissionDenied), true},
		"no leader":       {returning(rpctypes.ErrGRPCNoLeader), false},
		"leader changed":  {returning(rpctypes.ErrGRPCLeaderChanged), false},
		"timed out":       {returning(rpctypes.ErrGRPCTimeout), false},
		"stopped":         {returning(rpctypes.ErrGRPCStopped), false},
		"corrupt":         {returning(rpctypes.ErrGRPCCorrupt), false},
		"dropped":         {returning(status.Error(codes.Unknown, "raft proposal dropped")), false},
		"learner":         {returning(rpctypes.ErrGRPCNotSupportedForLearner), false},
		"silence":         {hang, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var answer atomic.Value
			answer.Store(returning(nil))
			first := &fakeServer{answer: func(ctx context.Context) error {
				now, _ := answer.Load().(func(context.Context) error)
				return now(ctx)
			}}
			second := &fakeServer{answer: returning(nil)}
			s := openAtFirst(t, etcd.Config{}, first, second)

			answer.Store(tc.answer)
			if tc.stays {
				for range 5 {
					_, _ = dcs.Put(within(t, testTimeout), s, "/k", nil)
				}
				require.EqualValues(t, 6, first.calls.Load())
				require.Zero(t, second.calls.Load())
				return
			}
			// A call that times out on the second member switches back, so wait for one that succeeds.
			for deadline := time.Now().Add(testTimeout); ; {
				require.True(t, time.Now().Before(deadline), "the second member was never used")
				if _, err := dcs.Put(within(t, 200*time.Millisecond), s, "/k", nil); err == nil {
					break
				}
			}
			before := first.calls.Load()
			for range 5 {
				_, err := dcs.Put(within(t, testTimeout), s, "/k", nil)
				require.NoError(t, err)
			}
			require.Equal(t, before, first.calls.Load())
		})
	}
}

// openAtFirst opens a store that is connected to two members and has made one call, to the first.
func openAtFirst(t *testing.T, cfg etcd.Config, first, second *fakeServer) *etcd.Store {
	t.Helper()
	_, one := startFake(t, first)
	two, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	cfg.Endpoints = []string{one, two.Addr().String()}
	s := open(t, cfg)
	_, err = dcs.Put(within(t, testTimeout), s, "/k", nil)
	require.NoError(t, err)
	serveFake(t, second, two)
	require.Eventually(t, func() bool { return second.connected.Load() > 0 }, testTimeout, time.Millisecond)
	return s
}

// TestCanceledCallKeepsMember verifies that a call canceled by its caller, unlike a timeout, does
// not cause a switch.
func TestCanceledCallKeepsMember(t *testing.T) {
	t.Parallel()
	var quiet atomic.Bool
	arrived := make(chan struct{}, 1)
	first := &fakeServer{answer: func(ctx context.Context) error {
		if !quiet.Load() {
			return nil
		}
		arrived <- struct{}{}
		return hang(ctx)
	}}
	second := &fakeServer{answer: returning(nil)}
	s := openAtFirst(t, etcd.Config{}, first, second)
	quiet.Store(true)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-arrived
		cancel()
	}()
	_, err := dcs.Put(ctx, s, "/k", nil)
	require.ErrorIs(t, err, context.Canceled)
	quiet.Store(false)
	_, err = dcs.Put(within(t, testTimeout), s, "/k", nil)
	require.NoError(t, err)
	require.Zero(t, second.calls.Load())
}

// TestWatchesSwitchMember verifies that when a call finds a member unresponsive, its watches
// restart on another member without reporting an error.
func TestWatchesSwitchMember(t *testing.T) {
	t.Parallel()
	var quiet atomic.Bool
	first := &fakeServer{
		answer: func(ctx context.Context) error {
			if quiet.Load() {
				return hang(ctx)
			}
			return nil
		},
		follow: func(_ int64, stream pb.Watch_WatchServer) error {
			if err := stream.Send(&pb.WatchResponse{Created: true}); err != nil {
				return err
			}
			return hang(stream.Context())
		},
	}
	second := &fakeServer{
		answer: returning(nil),
		follow: func(_ int64, stream pb.Watch_WatchServer) error {
			kv := &mvccpb.KeyValue{Key: []byte("/k"), ModRevision: 9, CreateRevision: 9}
			if err := stream.Send(&pb.WatchResponse{Created: true, Events: []*mvccpb.Event{{Type: mvccpb.Event_PUT, Kv: kv}}}); err != nil {
				return err
			}
			return hang(stream.Context())
		},
	}
	s := openAtFirst(t, etcd.Config{}, first, second)
	updates := s.Watch(t.Context(), "/")
	await(t, updates, func(u dcs.Update) bool { return u.Err == nil })
	require.Eventually(t, func() bool { return first.watched.Load() > 0 }, testTimeout, time.Millisecond)
	quiet.Store(true)
	for from := etcd.MemberInUse(s); etcd.MemberInUse(s) == from; { // a timeout on the second member would switch back
		_, _ = s.Get(within(t, 200*time.Millisecond), "/k")
	}
	await(t, updates, func(u dcs.Update) bool {
		require.NoError(t, u.Err)
		return len(u.KVs) == 1
	})
}

// TestSwitchSkipsUnresponsiveMember verifies that after a failure on the first member, calls go to
// the member that responds rather than to the next one in order.
func TestSwitchSkipsUnresponsiveMember(t *testing.T) {
	t.Parallel()
	var failing atomic.Bool
	first := &fakeServer{answer: func(context.Context) error {
		if failing.Load() {
			return rpctypes.ErrGRPCLeaderChanged
		}
		return nil
	}}
	dead, healthy := &fakeServer{answer: hang}, &fakeServer{answer: returning(nil), status: &pb.StatusResponse{Leader: 3}}
	_, address := startFake(t, first)
	endpoints, listeners := []string{address}, []net.Listener(nil)
	for range 2 {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		endpoints, listeners = append(endpoints, l.Addr().String()), append(listeners, l)
	}
	s := open(t, etcd.Config{Endpoints: endpoints})
	_, err := dcs.Put(within(t, testTimeout), s, "/k", nil)
	require.NoError(t, err)
	serveFake(t, dead, listeners[0])
	serveFake(t, healthy, listeners[1])
	require.Eventually(t, func() bool { return dead.connected.Load() > 0 && healthy.connected.Load() > 0 }, testTimeout, time.Millisecond)

	// The calls to the dead member have no deadline, so only the probe can move them to the healthy
	// member.
	failing.Store(true)
	require.Eventually(t, func() bool {
		etcd.ReturnToFirst(s)
		_, _ = dcs.Put(t.Context(), s, "/k", nil)
		ctx, cancel := context.WithCancel(t.Context())
		defer time.AfterFunc(time.Second, cancel).Stop()
		defer cancel()
		_, err := dcs.Put(ctx, s, "/k", nil)
		return err == nil
	}, testTimeout, time.Millisecond)
}

// TestPreferFirst verifies that calls return to the first member soon after it has recovered, but
// not repeatedly to one that only answers probes, unless an election explains its failure.
func TestPreferFirst(t *testing.T) {
	t.Parallel()
	var failing atomic.Bool
	first := &fakeServer{status: &pb.StatusResponse{Leader: 1}, answer: func(context.Context) error {
		if failing.Load() {
			return rpctypes.ErrGRPCTimeout
		}
		return nil
	}}
	second := &fakeServer{answer: returning(nil)}
	now := clock.NewMock()
	s := openAtFirst(t, etcd.Config{PreferFirst: true, Clock: now}, first, second)
	reaches := func(member *fakeServer) bool {
		before := member.calls.Load()
		_, _ = dcs.Put(within(t, testTimeout), s, "/k", nil)
		return member.calls.Load() > before
	}
	failOnce := func() {
		failing.Store(true)
		require.Eventually(t, func() bool { return reaches(second) }, testTimeout, time.Millisecond)
		failing.Store(false)
	}
	// returnsWithin allows for probes that time out on a busy host.
	returnsWithin := func(limit time.Duration) bool {
		for end := now.Now().Add(limit); now.Now().Before(end); {
			if now.Add(time.Second); reaches(first) {
				return true
			}
		}
		return false
	}
	failOnce()
	require.True(t, returnsWithin(20*time.Second))
	failOnce()
	require.False(t, returnsWithin(20*time.Second))
	require.True(t, returnsWithin(time.Minute))
	failOnce()
	first.elections.Add(1)
	require.True(t, returnsWithin(20*time.Second))
}
