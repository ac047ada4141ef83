package etcd_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/etcd"
	"github.com/pghad/pghad/internal/storeinfo"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestDeadEndpoints verifies that one reachable endpoint is enough.
func TestDeadEndpoints(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	s := open(t, etcd.Config{Endpoints: []string{testbed.FreeAddress(t), testbed.FreeAddress(t), server.Address()}})
	session, err := s.NewSession(within(t, testTimeout), time.Minute)
	require.NoError(t, err)
	for i := range 6 {
		_, err = dcs.Create(within(t, testTimeout), s, fmt.Sprintf("/k%d", i), nil, session.ID())
		require.NoError(t, err)
		require.NoError(t, session.Renew(within(t, testTimeout)))
	}
	require.Len(t, (<-s.Watch(t.Context(), "/")).KVs, 6)
}

// TestMembers injects a series of member failures into one cluster.
func TestMembers(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	for name, binary := range versions {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := testbed.StartEtcdCluster(t, testbed.EtcdConfig{Binary: binary(t)}, 3)
			for _, part := range []struct {
				name string
				run  func(*testing.T, *testbed.EtcdCluster)
			}{
				{"unresponsive member is avoided", unresponsiveMemberIsAvoided},
				{"isolated member rejects requests", isolatedMemberRejects},
				{"members fail in turn", membersDieInTurn},
				{"deposed leader resumes", deposedLeaderResumes},
			} {
				t.Run(part.name, func(t *testing.T) { part.run(t, c) })
			}
		})
	}
}

// newSession opens a session in a cluster that may be electing a leader.
func newSession(t *testing.T, s dcs.Store, ttl time.Duration) (session dcs.Session) {
	t.Helper()
	require.NoError(t, retry(t, func(ctx context.Context) (err error) {
		session, err = s.NewSession(ctx, ttl)
		return err
	}))
	return session
}

// put writes a key in a cluster that may be electing a leader, and returns the stored entry.
func put(t *testing.T, s dcs.Store, key string, session dcs.SessionID) (kv dcs.KV) {
	t.Helper()
	require.NoError(t, retry(t, func(ctx context.Context) error {
		_, err := s.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: key, Session: session}}})
		if err == nil {
			kv, err = s.Get(ctx, key)
		}
		return err
	}))
	return kv
}

// unresponsiveMemberIsAvoided freezes a member while its connections stay open. Calls in progress
// fail, and later calls and watches move to the other members.
func unresponsiveMemberIsAvoided(t *testing.T, c *testbed.EtcdCluster) {
	leader, others, err := c.Leader(t.Context())
	require.NoError(t, err)
	s := open(t, etcd.Config{Endpoints: []string{others[0].Address(), others[1].Address(), leader.Address()}})
	var watches []<-chan dcs.Update
	for range 3 {
		updates := s.Watch(t.Context(), "/silent/")
		await(t, updates, func(u dcs.Update) bool { return u.Err == nil })
		watches = append(watches, updates)
	}
	require.NoError(t, others[0].Pause())
	defer func() { require.NoError(t, others[0].Resume()) }()

	in, out, deadline := 0, 0, time.Now().Add(testTimeout)
	for in < 12 {
		require.True(t, time.Now().Before(deadline), "the unresponsive member is still in use")
		_, err := dcs.Put(within(t, 500*time.Millisecond), s, "/silent/k", nil)
		if err == nil {
			in++
			continue
		}
		require.True(t, errors.Is(err, dcs.ErrAmbiguous) || errors.Is(err, dcs.ErrUnavailable), "%v", err)
		in = 0
		out++
	}
	t.Logf("%d calls got no answer", out)
	last := put(t, s, "/silent/last", "").Revision
	for _, updates := range watches {
		await(t, updates, func(u dcs.Update) bool { return len(u.KVs) == 2 && u.KVs[1].Revision >= last })
	}
}

// isolatedMemberRejects verifies that a member without a leader rejects writes as definitely not
// applied, and that watches report an error.
func isolatedMemberRejects(t *testing.T, c *testbed.EtcdCluster) {
	leader, others, err := c.Leader(t.Context())
	require.NoError(t, err)
	s := open(t, etcd.Config{Endpoints: others[1].Endpoints()})
	updates := s.Watch(t.Context(), "/alone/")
	await(t, updates, func(u dcs.Update) bool { return u.Err == nil })
	for _, other := range []*testbed.EtcdServer{leader, others[0]} {
		require.NoError(t, other.Pause())
		defer func() { require.NoError(t, other.Resume()) }()
	}
	var refused []string
	for n := 0; len(refused) < 3; n++ {
		key := fmt.Sprintf("/alone/%d", n)
		_, err := dcs.Create(within(t, testTimeout), s, key, nil, "")
		require.Error(t, err, "one member of three has no quorum")
		if dcs.SurelyNotDone(err) {
			require.ErrorIs(t, err, dcs.ErrUnavailable)
			refused = append(refused, key)
		} else {
			require.ErrorIs(t, err, dcs.ErrAmbiguous)
		}
	}
	_, err = s.Get(within(t, testTimeout), "/alone/none")
	requireOnly(t, err, dcs.ErrUnavailable)
	u := await(t, updates, func(u dcs.Update) bool { return u.Err != nil })
	requireOnly(t, u.Err, dcs.ErrUnavailable)

	require.NoError(t, leader.Resume())
	require.NoError(t, others[0].Resume())
	await(t, updates, func(u dcs.Update) bool { return u.Err == nil })
	require.Eventually(t, func() bool {
		_, err := dcs.Put(within(t, testTimeout), s, "/alone/last", nil)
		return err == nil
	}, testTimeout, 20*time.Millisecond)
	u = await(t, updates, func(u dcs.Update) bool {
		return len(u.KVs) > 0 && u.KVs[len(u.KVs)-1].Key == "/alone/last"
	})
	for _, kv := range u.KVs {
		require.NotContains(t, refused, kv.Key, "a write reported as not applied exists")
	}
}

// membersDieInTurn kills each member once while the others keep serving.
func membersDieInTurn(t *testing.T, c *testbed.EtcdCluster) {
	s := open(t, etcd.Config{Endpoints: c.Endpoints()})
	session := newSession(t, s, time.Hour)
	token := put(t, s, "/turn/lock", session.ID()).Created
	updates := s.Watch(t.Context(), "/turn/")
	for i, member := range c.Members() {
		require.NoError(t, member.Kill())
		var rev dcs.Revision
		require.Eventually(t, func() bool {
			var err error
			rev, err = dcs.Put(within(t, time.Second), s, fmt.Sprintf("/turn/%d", i), nil)
			return err == nil
		}, testTimeout, 20*time.Millisecond)
		await(t, updates, func(u dcs.Update) bool { return len(u.KVs) == i+2 && u.KVs[i].Revision >= rev })
		require.Eventually(t, func() bool { return session.Renew(within(t, time.Second)) == nil }, testTimeout, 20*time.Millisecond)
		require.NoError(t, member.Start(t.Context()))
	}
	require.NoError(t, retry(t, func(ctx context.Context) error {
		_, err := s.Commit(ctx, dcs.Txn{If: []dcs.Guard{dcs.Held("/turn/lock", token)}})
		return err
	}))
}

// deposedLeaderResumes freezes the leader until the other members have had a new leader for a
// while, and then resumes it with renewals queued. A renewal that is reported as successful must
// last a full TTL from when it was sent, not from when the new leader was elected.
func deposedLeaderResumes(t *testing.T, c *testbed.EtcdCluster) {
	const n, ttl, deposed = 8, 8 * time.Second, 4 * time.Second
	leader, others, err := c.Leader(t.Context())
	require.NoError(t, err)
	s := open(t, etcd.Config{Endpoints: leader.Endpoints()})
	later := open(t, etcd.Config{Endpoints: []string{others[0].Address(), others[1].Address()}})
	var sessions [n]dcs.Session
	for i := range sessions {
		sessions[i] = newSession(t, s, ttl)
		put(t, s, fmt.Sprintf("/deposed/%d", i), sessions[i].ID())
	}
	kept := newSession(t, later, ttl)
	renewKept := func() error {
		// A request to a leader that is being replaced can hang for most of the TTL.
		return retry(t, func(context.Context) error { return kept.Renew(within(t, ttl/4)) })
	}

	require.NoError(t, leader.Pause())
	defer func() { require.NoError(t, leader.Resume()) }()
	require.NoError(t, renewKept())
	for elected := time.Now(); time.Since(elected) < deposed; sleep(t, 100*time.Millisecond) {
		require.NoError(t, renewKept())
	}
	var renewals sync.WaitGroup
	var errs [n]error
	sent := time.Now()
	for i, session := range sessions {
		renewals.Go(func() { errs[i] = session.Renew(within(t, testTimeout)) })
	}
	sleep(t, 300*time.Millisecond) // let the renewals queue up at the paused leader
	require.NoError(t, leader.Resume())
	renewals.Wait()
	for gone := 0; gone < n; sleep(t, 100*time.Millisecond) {
		require.NoError(t, renewKept(), "this session was renewed continuously")
		kvs, err := later.List(within(t, ttl/4), "/deposed/")
		if errors.Is(err, dcs.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
			continue
		}
		require.NoError(t, err)
		lived := time.Since(sent)
		gone = n - len(kvs)
		for i, err := range errs {
			there := slices.ContainsFunc(kvs, func(kv dcs.KV) bool { return kv.Session == sessions[i].ID() })
			require.True(t, err != nil || there || lived >= ttl, "session %d with TTL %s expired %s after its renewal", i, ttl, lived)
		}
	}
	t.Logf("results of the renewals queued at the former leader: %v", errors.Join(errs[:]...))
}

// sleep waits for d or until the test ends.
func sleep(t *testing.T, d time.Duration) {
	t.Helper()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.Context().Done():
	}
}

// TestListMembers verifies that Members judges each member, whether or not it is an endpoint.
func TestListMembers(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	c := testbed.StartEtcdCluster(t, testbed.EtcdConfig{Binary: testbed.NeedEtcd(t)}, 3)
	leader, others, err := c.Leader(t.Context())
	require.NoError(t, err)
	s := open(t, etcd.Config{Endpoints: []string{leader.Address(), others[0].Address()}})
	awaitResponding := func(want int) {
		require.Eventually(t, func() bool {
			members, err := s.Members(within(t, testTimeout))
			responding := slices.DeleteFunc(slices.Clone(members), func(m storeinfo.Member) bool { return !m.Responds })
			return err == nil && len(members) == 3 && len(responding) == want
		}, testTimeout, 100*time.Millisecond)
	}
	awaitResponding(3)
	require.NoError(t, others[0].Kill())
	awaitResponding(2)
}
