package writelease

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/peer"
)

// peersFunc answers requests with a function.
type peersFunc func(peer.PromiseRequest) peer.Promise

func (f peersFunc) AskPromise(_ context.Context, _ peer.Peer, ask peer.PromiseRequest) (peer.Promise, error) {
	return f(ask), nil
}

func TestReleaseCoversOnlyThePromiseOfItsTicket(t *testing.T) {
	t.Parallel()
	clk := clock.NewMock()
	p := newPromiser(clk, new(int))
	release := func(ticket int64) peer.Promise {
		return p.Promise(request(func(r *peer.PromiseRequest) { r.For, r.Release = brief, &ticket }))
	}
	clk.Add(time.Hour)
	p.Promise(request(nil))
	first := release(0).Ticket

	clk.Add(time.Second)
	p.Promise(request(nil))
	refusal := release(first)
	require.False(t, refusal.Given, "the release was delayed")
	require.Equal(t, 10*time.Second, p.Bound())

	clk.Add(time.Second)
	p.Promise(request(func(r *peer.PromiseRequest) { r.For = brief }))
	require.True(t, release(refusal.Ticket).Given, "a heartbeat does not change the ticket")
	require.Equal(t, brief, p.Bound(), "the promise of that heartbeat remains")
}

func TestLaterTermSupersedesOnlyPromisesToTheSamePrimary(t *testing.T) {
	t.Parallel()
	for primary, bound := range map[string]time.Duration{"a": brief, "c": 10 * time.Second} {
		p := newPromiser(clock.NewMock(), new(int))
		p.Promise(request(nil))
		p.Allow(testMember("b"), 8, "y")
		p.Promise(request(func(r *peer.PromiseRequest) { r.Term, r.Nonce, r.Primary, r.For = 8, "y", testMember(primary), brief }))
		require.Equal(t, bound, p.Bound(), primary)
	}
}

func TestReleasedPromisesDoNotCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		inTransit := make(chan struct{})
		w.Ask(t.Context(), fakePeers{})
		go w.Ask(t.Context(), peersFunc(func(ask peer.PromiseRequest) peer.Promise {
			<-inTransit
			return peer.Promise{Given: true, Member: ask.Member}
		}))
		synctest.Wait()
		require.True(t, w.ValidWithoutLock())

		w.ReleaseNeedlessPromises(t.Context(), fakePeers{})
		require.False(t, w.ValidWithoutLock())
		close(inTransit)
		synctest.Wait()
		require.False(t, w.ValidWithoutLock(), "the members were released from those promises too")
	})
}

func TestNeededPromisesAreNotReleased(t *testing.T) {
	t.Parallel()
	for name, depend := range map[string]func(*testing.T, *Lease){
		"the lock is lost": func(t *testing.T, w *Lease) {
			t.Helper()
			w.Ask(t.Context(), fakePeers{})
			loseLease(t, w)
		},
		"the promises outlast the lock": func(t *testing.T, w *Lease) {
			t.Helper()
			time.Sleep(time.Second)
			w.Ask(t.Context(), fakePeers{})
		},
		"the lease is waived, and no heartbeat is answered": func(t *testing.T, w *Lease) {
			t.Helper()
			w.Ask(t.Context(), fakePeers{})
			require.True(t, w.Waive("n"))
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, _ := newTestLease(t, 1)
			depend(t, w)
			w.ReleaseNeedlessPromises(t.Context(), peersFunc(func(ask peer.PromiseRequest) peer.Promise {
				require.Zero(t, *ask.Release, name)
				return peer.Promise{Member: ask.Member, Ticket: 1}
			}))
			require.True(t, w.ValidWithoutLock(), name)
		})
	}
}

func TestOnlyMembersThatHaveAnsweredBecomeSilent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		beat := func(silent fakePeers) {
			w.AskBriefly(t.Context(), silent, time.Second, func(f func()) { go f() })
			time.Sleep(brief)
		}
		beat(fakePeers{"c": true})
		require.Empty(t, w.Silent())
		beat(fakePeers{"b": true, "c": true})
		require.Equal(t, []quorum.Member{testMember("b")}, w.Silent())
		beat(fakePeers{})
		require.Empty(t, w.Silent())
	})
}

func TestMembersAreHealthyOnlyIfTheyCouldElect(t *testing.T) {
	t.Parallel()
	healthy, hung := peer.Promise{Given: true}, peer.Promise{Hung: true}
	for name, tc := range map[string]struct {
		b, c                peer.Promise
		areHealthy, hangToo bool
	}{
		"both are healthy": {b: healthy, c: healthy, areHealthy: true},
		"one is busy":      {b: healthy},
		"one hangs":        {b: healthy, c: hung, hangToo: true},
	} {
		w, _ := newTestLease(t, 1)
		areHealthy, hangToo := w.CompareMembers(t.Context(), peersFunc(func(ask peer.PromiseRequest) peer.Promise {
			return map[string]peer.Promise{"b": tc.b, "c": tc.c}[ask.Member.Node]
		}))
		require.Equal(t, tc.areHealthy, areHealthy, name)
		require.Equal(t, tc.hangToo, hangToo, name)
		require.False(t, w.ValidWithoutLock(), "such an answer is no promise")
	}
}

func TestLateRevocationLeavesTheNextWaiver(t *testing.T) {
	t.Parallel()
	w, _ := newTestLease(t, 1)
	w.Ask(t.Context(), fakePeers{})
	require.True(t, w.Waive("first"))
	w.Reclaimed("first")
	require.True(t, w.Waive("second"))
	w.Reclaimed("first")
	require.True(t, w.Waived())
}

func TestOnlyLossOnEveryNeededLinkCounts(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		k, b, c int // One in b requests to that member is resent, and one in c to the other.
		loses   bool
	}{
		"heavy loss":                    {k: 1, b: 2, c: 2, loses: true},
		"slight loss":                   {k: 1, b: 10, c: 10},
		"one member has a sound link":   {k: 1, b: 2, c: 100},
		"commits need the other member": {k: 2, b: 2, c: 100, loses: true},
		"commits need no member":        {k: 0, b: 2, c: 2},
	} {
		w, _ := newTestLease(t, tc.k)
		beat := func(resent func(every int) bool) {
			w.AskBriefly(t.Context(), peersFunc(func(ask peer.PromiseRequest) peer.Promise {
				return peer.Promise{Member: ask.Member, Resent: resent(map[string]int{"b": tc.b, "c": tc.c}[ask.Member.Node])}
			}), time.Second, func(f func()) { f() })
		}
		for i := range 50 {
			beat(func(every int) bool { return i%every == 0 })
		}
		require.Equal(t, tc.loses, w.LosesPackets(), name)
		for range 16 {
			beat(func(int) bool { return false })
		}
		require.False(t, w.LosesPackets(), name)
	}
}

func TestOneInterruptionIsNoPacketLoss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		healed := make(chan struct{})
		for range 12 {
			w.AskBriefly(t.Context(), peersFunc(func(ask peer.PromiseRequest) peer.Promise {
				<-healed
				return peer.Promise{Member: ask.Member, Resent: true}
			}), time.Minute, func(f func()) { go f() })
			time.Sleep(250 * time.Millisecond)
		}
		close(healed)
		synctest.Wait()
		require.False(t, w.LosesPackets())
	})
}
