package writelease

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/internal/peer"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// brief is the length of a heartbeat promise.
const brief = 1300 * time.Millisecond

func testMember(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// newPromiser returns the Promiser of member b, which follows term 7.
func newPromiser(clk clock.Clock, asked *int) *Promiser {
	p := &Promiser{clock: clk, longest: 10 * time.Second, ask: func() { *asked++ }, why: "still starting"}
	p.Allow(testMember("b"), 7, "x")
	p.Arm(10 * time.Second)
	return p
}

func request(change func(*peer.PromiseRequest)) peer.PromiseRequest {
	ask := peer.PromiseRequest{Term: 7, Nonce: "x", Primary: testMember("a"), Member: testMember("b"), For: 10 * time.Second}
	if change != nil {
		change(&ask)
	}
	return ask
}

func TestPromiser(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare func(*Promiser)
		ask     func(*peer.PromiseRequest)
		why     string // "" if the promise is given
	}{
		"given":               {nil, nil, ""},
		"another incarnation": {nil, func(r *peer.PromiseRequest) { r.Member.Incarnation = "2" }, "this node is b.1, but the request is for b.2"},
		"another term":        {nil, func(r *peer.PromiseRequest) { r.Term = 6 }, "follows term 7"},
		"another nonce":       {nil, func(r *peer.PromiseRequest) { r.Nonce = "y" }, "follows term 7"},
		"too long":            {nil, func(r *peer.PromiseRequest) { r.For = 11 * time.Second }, "the maximum is 10s"},
		"zero length":         {nil, func(r *peer.PromiseRequest) { r.For = 0 }, "the maximum is 10s"},
		"not following":       {func(p *Promiser) { p.Deny("this node is not following a primary") }, nil, "not following a primary"},
		"sees an election":    {func(p *Promiser) { p.Deny("this node sees election 8 (fencing)") }, nil, "election 8"},
		"not durable yet":     {func(p *Promiser) { p.Arm(0) }, nil, "not ready yet"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			asked := 0
			p := newPromiser(clock.NewMock(), &asked)
			if c.prepare != nil {
				c.prepare(p)
			}
			answer := p.Promise(request(c.ask))
			require.Equal(t, c.why == "", answer.Given, answer.Why)
			require.Contains(t, answer.Why, c.why)
			require.Equal(t, testMember("b"), answer.Member)
			require.Equal(t, c.why == "", p.Bound() > 0, "the node is bound only if it gave the promise")
		})
	}
}

func TestPromiseOutlivesDeny(t *testing.T) {
	t.Parallel()
	clk, asked := clock.NewMock(), 0
	p := newPromiser(clk, &asked)
	require.True(t, p.Promise(request(nil)).Given)
	p.Deny("an election is open")
	clk.Add(9 * time.Second)
	require.Equal(t, time.Second, p.Bound())
	require.False(t, p.Disarm(), "the promise is still in effect")
	shorter := request(func(r *peer.PromiseRequest) { r.For = time.Millisecond })
	p.Allow(testMember("b"), 7, "x")
	require.True(t, p.Promise(shorter).Given)
	require.Equal(t, time.Second, p.Bound(), "a later, shorter promise must not shorten it")
	clk.Add(time.Second)
	require.Zero(t, p.Bound())
	require.False(t, p.Disarm(), "another request is likely soon")
	clk.Add(10 * time.Second)
	require.True(t, p.Disarm())
	require.False(t, p.Promise(request(nil)).Given, "a promise must not outlast what a restarted agent would wait for")
	require.Equal(t, 1, asked, "the loop must be woken to arm the promiser")
	waiting, armed := p.Waiting()
	require.True(t, waiting)
	require.False(t, armed)
	require.False(t, p.Disarm(), "a request is waiting")
	p.Deny("an election is open")
	waiting, _ = p.Waiting()
	require.False(t, waiting, "a request that would be denied does not count as waiting")
}

func TestRestartedPromiserWaitsOutTheLongestPromise(t *testing.T) {
	t.Parallel()
	clk := clock.NewMock()
	p := &Promiser{clock: clk, longest: 10 * time.Second}
	p.Bind(10 * time.Second)
	require.Equal(t, 10*time.Second, p.Bound())
	clk.Add(10 * time.Second)
	require.Zero(t, p.Bound())
}

// fakePeers gives promises for all members except those in the map, which do not respond.
type fakePeers map[string]bool

func (silent fakePeers) AskPromise(ctx context.Context, to peer.Peer, ask peer.PromiseRequest) (peer.Promise, error) {
	if silent[to.Name] {
		<-ctx.Done()
		return peer.Promise{}, errors.New("no answer")
	}
	return peer.Promise{Given: true, Member: ask.Member}, nil
}

// newTestLease returns a write lease for a quorum with the members b and c and the given k.
func newTestLease(t *testing.T, k int) (*Lease, *memory.Cluster) {
	t.Helper()
	store := memory.New(memory.Config{Clock: clock.New()})
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store.Client("a"), Clock: clock.New()})
	require.NoError(t, err)
	lease, err := locker.TryAcquire(t.Context(), "/leader", []byte("a"))
	require.NoError(t, err)
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a"), Members: []quorum.Member{testMember("b"), testMember("c")}, K: k}
	w := New(locker, lease, recorded, request(nil), brief)
	w.Seen(true, false, []peer.Peer{{Name: "b", APIURL: "b"}, {Name: "c", APIURL: "c"}})
	t.Cleanup(func() { require.NoError(t, locker.Close(context.WithoutCancel(t.Context()))) })
	return w, store
}

// loseLease ends the lock lease, as a store outage eventually would.
func loseLease(t *testing.T, w *Lease) {
	t.Helper()
	require.NoError(t, w.lease.Release(t.Context()))
}

func TestLeaseLastsAsLongAsThePromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		require.NoError(t, w.Check())
		w.Ask(t.Context(), fakePeers{})
		loseLease(t, w)
		window := w.timing.Window(10 * time.Second)
		left, err := w.Lasts()
		require.ErrorIs(t, err, lock.ErrReleased, "the error explains why the lock lease has ended")
		require.Equal(t, window, left)
		require.Equal(t, time.Now().Add(window), w.Until())
		time.Sleep(left - 1)
		require.NoError(t, w.Check())
		time.Sleep(1)
		require.ErrorIs(t, w.Check(), pg.ErrNoWarrant)
	})
}

func TestLeaseNeedsKPromisesForEveryPossibleRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		onlyB := fakePeers{"c": true}
		ask := func(who fakePeers) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			w.Ask(ctx, who)
		}
		require.False(t, w.ValidWithoutLock())
		ask(onlyB)
		require.True(t, w.ValidWithoutLock(), "one promise satisfies k = 1")

		wider := quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a"), Members: []quorum.Member{testMember("c"), testMember("d")}, K: 1}
		w.Propose(wider)
		require.False(t, w.ValidWithoutLock(), "the proposed record has only c and d as members")
		ask(fakePeers{})
		require.True(t, w.ValidWithoutLock(), "b satisfies one record and c the other")
		w.Settle(quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a"), Members: []quorum.Member{testMember("b"), testMember("c"), testMember("d")}, K: 3})
		require.False(t, w.ValidWithoutLock(), "d has not been asked")
		w.Settle(quorum.Config{Mode: quorum.ModeQuorum, Primary: testMember("a")})
		require.True(t, w.ValidWithoutLock(), "with k = 0, every election needs this node")
	})
}

// TestLeaseNeedsAllPromisesInAsyncMode verifies that all members must promise in async mode, where
// one vote can decide an election.
func TestLeaseNeedsAllPromisesInAsyncMode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		w.Settle(quorum.Config{Mode: quorum.ModeAsync, Primary: testMember("a"), Members: []quorum.Member{testMember("b"), testMember("c")}})
		require.False(t, w.ValidWithoutLock(), "b or c may be elected by its own vote")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w.Ask(ctx, fakePeers{"c": true})
		require.False(t, w.ValidWithoutLock(), "c has not promised")
		w.Ask(t.Context(), fakePeers{})
		require.True(t, w.ValidWithoutLock())
		loseLease(t, w)
		require.NoError(t, w.Check())
		left, _ := w.Lasts()
		time.Sleep(left)
		require.ErrorIs(t, w.Check(), pg.ErrNoWarrant)
	})
}

func TestNewTermDiscardsOldPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		w.Ask(t.Context(), fakePeers{})
		next := request(func(r *peer.PromiseRequest) { r.Term = 8 })
		w.Renewed(w.lease, w.claims[0], next)
		loseLease(t, w)
		require.Error(t, w.Check())
	})
}

func TestUnhealthyPrimaryRequestsNoPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		w.Seen(false, false, nil)
		w.Ask(t.Context(), fakePeers{})
		require.False(t, w.ValidWithoutLock())
		w.Seen(false, true, nil)
		loseLease(t, w)
		require.NoError(t, w.Check(), "maintenance")
		w.Seen(false, false, nil)
		require.ErrorIs(t, w.Check(), lock.ErrReleased)
		w.Seen(false, true, nil)
		require.ErrorIs(t, w.Check(), lock.ErrReleased, "the end of a write lease is final")
	})
}

func TestEnforceStopsServerWhenLastPromiseExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, store := newTestLease(t, 1)
		w.Ask(t.Context(), fakePeers{})
		asked, stopped := time.Now(), make(chan time.Time, 1)
		go func() {
			_ = w.Enforce(t.Context(), Server{Stop: func(error) error { stopped <- time.Now(); return nil }})
		}()
		require.True(t, store.Expire(w.lease.Session()))
		require.Equal(t, asked.Add(w.timing.Window(10*time.Second)), <-stopped)
	})
}

func TestEnforceStopsServerAfterLockIsReleased(t *testing.T) {
	t.Parallel()
	for _, promises := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w, _ := newTestLease(t, 1)
			if promises {
				w.Ask(t.Context(), fakePeers{})
			}
			stopped := make(chan error, 1)
			go func() {
				_ = w.Enforce(t.Context(), Server{Stop: func(cause error) error { stopped <- cause; return nil }})
			}()
			loseLease(t, w)
			require.ErrorIs(t, <-stopped, lock.ErrReleased, "the server must be stopped when the lock is gone")
		})
	}
}

func TestEnforceReturnsAfterLeave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		ended := make(chan error, 1)
		go func() { ended <- w.Enforce(t.Context(), Server{}) }()
		w.Leave(errors.New("resigned"))
		require.NoError(t, <-ended)
	})
}

// TestProbeIsNotAPromiseRequest verifies that a connection probe neither binds the node nor makes
// it arm its promiser.
func TestProbeIsNotAPromiseRequest(t *testing.T) {
	t.Parallel()
	p := &Promiser{clock: clock.New(), longest: time.Minute, ask: func() { t.Error("the probe woke the loop") }}
	for _, following := range []bool{false, true} {
		if following {
			p.Allow(testMember("b"), 7, "nonce")
		}
		answer := p.Promise(peer.PromiseRequest{Cluster: "c", Term: 1<<64 - 1, Nonce: "probe", Member: testMember("b"), Primary: testMember("a"), For: 1})
		require.False(t, answer.Given)
		require.Zero(t, p.Bound())
		require.Zero(t, p.asked)
	}
}

// TestPromiserIsFreedOfOneTermOnly verifies that a late notification about the end of one term does
// not release promises for a later term of the same primary.
func TestPromiserIsFreedOfOneTermOnly(t *testing.T) {
	t.Parallel()
	clk, asked := clock.NewMock(), 0
	p := newPromiser(clk, &asked)
	ended := func(term uint64) peer.PromiseRequest {
		return request(func(r *peer.PromiseRequest) { r.Term, r.For, r.Ended = term, 1, true })
	}
	require.False(t, p.Promise(ended(7)).Given, "nothing was promised")
	require.True(t, p.Promise(request(nil)).Given)
	require.False(t, p.Promise(ended(6)).Given)
	require.Equal(t, 10*time.Second, p.Bound())

	p.Allow(testMember("b"), 8, "x")
	require.True(t, p.Promise(request(func(r *peer.PromiseRequest) { r.Term, r.Primary, r.For = 8, testMember("c"), time.Second })).Given)
	require.False(t, p.Promise(ended(7)).Given, "the notification is late")
	require.True(t, p.Promise(ended(8)).Given)
	require.Equal(t, 10*time.Second, p.Bound(), "the promise to term 7 remains in effect")
	require.Equal(t, 1, asked, "the loop must be woken so that it can vote")
}

// TestBriefPromisesNeedNoPreparation verifies that heartbeat promises are always given, and longer
// promises only after Arm.
func TestBriefPromisesNeedNoPreparation(t *testing.T) {
	t.Parallel()
	clk, asked := clock.NewMock(), 0
	p := newPromiser(clk, &asked)
	p.brief = brief
	p.Arm(brief)
	briefly := request(func(r *peer.PromiseRequest) { r.For = brief })
	for range 20 {
		require.True(t, p.Promise(briefly).Given)
		clk.Add(time.Second)
	}
	require.Zero(t, asked)
	require.False(t, p.Promise(request(nil)).Given)
	require.Equal(t, 1, asked)
	p.Arm(10 * time.Second)
	require.True(t, p.Promise(request(nil)).Given)
	for range 20 {
		require.True(t, p.Promise(briefly).Given)
		clk.Add(time.Second)
	}
	require.True(t, p.Disarm(), "only heartbeat promises are in effect")
	require.False(t, p.Promise(request(nil)).Given)
}

// waived returns a write lease whose lock lease is waived, with promises from b and c.
func waived(t *testing.T) *Lease {
	t.Helper()
	w, _ := newTestLease(t, 1)
	require.False(t, w.Waive("nonce"), "no member has promised anything")
	w.AskBriefly(t.Context(), fakePeers{}, time.Second, func(ask func()) { ask() })
	require.True(t, w.Waive("nonce"))
	return w
}

// heartbeatWindow returns how long a heartbeat promise counts. The margin for stopping the server
// is not subtracted.
func heartbeatWindow(w *Lease) time.Duration { return w.timing.Window(brief) + w.timing.Margin }

// TestLeaseDoesNotCountWhileItIsWaived verifies that the lock lease is ignored while members may
// depose the leader.
func TestLeaseDoesNotCountWhileItIsWaived(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := waived(t)
		left, _ := w.Lasts()
		require.Equal(t, heartbeatWindow(w), left)
		require.Greater(t, w.Deadline(), 5*time.Second, "the guard uses the lock lease, so that the agent can be restarted")
		require.ErrorIs(t, w.LeaderLock().Check(), ErrWaived, "the quorum must not change during a waiver")

		time.Sleep(left / 4)
		_, now := w.ReclaimDue()
		require.False(t, now)
		time.Sleep(left / 2)
		_, now = w.ReclaimDue()
		require.True(t, now, "the waiver must now be revoked")
		w.Reclaimed("nonce")
		require.NoError(t, w.LeaderLock().Check())
		time.Sleep(left)
		require.NoError(t, w.Check(), "the lease counts again")
	})
}

// runEnforce runs Enforce and returns a function that lists what it has done to the server so far.
func runEnforce(t *testing.T, w *Lease, suspendErr error) func() []string {
	t.Helper()
	var mu sync.Mutex
	var done []string
	do := func(action string, err error) error {
		mu.Lock()
		defer mu.Unlock()
		done = append(done, action)
		return err
	}
	var running sync.WaitGroup
	running.Go(func() {
		_ = w.Enforce(t.Context(), Server{
			Stop:    func(error) error { return do("stop", nil) },
			Suspend: func(context.Context) error { return do("suspend", suspendErr) },
			Resume:  func(context.Context) error { return do("resume", nil) },
		})
	})
	t.Cleanup(func() {
		w.Leave(errors.New("the test is over"))
		running.Wait()
	})
	return func() []string {
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(done)
	}
}

// TestServerIsSuspendedWhenPromisesExpire verifies that the server stops serving as soon as another
// node may be elected, and continues only with proof that none was.
func TestServerIsSuspendedWhenPromisesExpire(t *testing.T) {
	t.Parallel()
	heartbeat := func(t *testing.T, w *Lease) {
		w.AskBriefly(t.Context(), fakePeers{}, time.Second, func(ask func()) { ask() })
	}
	for name, tc := range map[string]struct {
		then func(*testing.T, *Lease)
		want string
	}{
		"new promises":          {heartbeat, "resume"},
		"the waiver is revoked": {func(_ *testing.T, w *Lease) { w.Reclaimed("nonce") }, "resume"},
		"new promises after the lease has ended": {func(t *testing.T, w *Lease) {
			loseLease(t, w)
			w.Seen(false, false, nil) // a suspended server does not respond
			heartbeat(t, w)
		}, "resume"},
		"no proof": {func(_ *testing.T, w *Lease) { time.Sleep(w.timing.TTL) }, "stop"},
		"maintenance is no proof": {func(_ *testing.T, w *Lease) {
			w.Seen(true, true, nil)
			time.Sleep(w.timing.TTL)
		}, "stop"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := waived(t)
				actions := runEnforce(t, w, nil)
				time.Sleep(heartbeatWindow(w) - 1)
				require.Empty(t, actions())
				time.Sleep(1)
				require.Equal(t, []string{"suspend"}, actions())
				require.True(t, w.Suspended())
				require.Equal(t, w.timing.TTL, w.Deadline(), "the guard leaves a suspended server alone")
				tc.then(t, w)
				require.Equal(t, []string{"suspend", tc.want}, actions())
				require.Less(t, w.Deadline(), w.timing.TTL-w.timing.Margin)
				heartbeat(t, w)
				require.Equal(t, tc.want == "stop", w.Check() != nil, "a stop is final")
			})
		})
	}
}

// TestServerIsStoppedIfItCannotBeSuspended verifies the fallback when the promises expire.
func TestServerIsStoppedIfItCannotBeSuspended(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := waived(t)
		actions := runEnforce(t, w, errors.New("operation not permitted"))
		time.Sleep(heartbeatWindow(w))
		require.Equal(t, []string{"suspend", "stop"}, actions())
		require.Zero(t, w.Deadline())
	})
}

// TestGuardReceivesHeartbeatPromises verifies that heartbeat promises extend the guard's deadline
// after the lock lease has ended, because members may not be ready for longer promises yet.
func TestGuardReceivesHeartbeatPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := newTestLease(t, 1)
		ask := func() { w.AskBriefly(t.Context(), fakePeers{}, time.Second, func(ask func()) { ask() }) }
		ask()
		loseLease(t, w)
		until := time.Now().Add(w.Deadline()) // the deadline that the guard has
		for range 40 {
			time.Sleep(brief / 4)
			require.True(t, time.Now().Before(until), "the guard would have stopped the server")
			ask()
			select {
			case <-w.Moved():
				until = time.Now().Add(w.Deadline())
			default:
			}
		}
	})
}

// newTestHeartbeat returns a Heartbeat whose store has no quorum record yet.
func newTestHeartbeat(t *testing.T) *Heartbeat {
	t.Helper()
	w, shared := newTestLease(t, 1)
	return &Heartbeat{
		Lease: w, Peers: fakePeers{}, Store: shared.Client("records"), Key: "/quorum", Timing: timing.Timing{}.Defaults(), Clock: clock.New(),
		Hangs: func() error { return nil },
	}
}

// TestReclaimRewritesTheRecord verifies that Reclaim writes the record even if it shows no waiver,
// because the write of the waiver may still be in flight.
func TestReclaimRewritesTheRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newTestHeartbeat(t)
		w, store, key := k.Lease, k.Store, k.Key
		before := stored.Quorum{Format: 1, Version: 3, Nonce: "x", Config: w.claims[0]}
		_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Value: stored.Encode(before)}}})
		require.NoError(t, err)
		read, err := store.Get(t.Context(), key)
		require.NoError(t, err)

		w.AskBriefly(t.Context(), fakePeers{}, time.Second, func(ask func()) { ask() })
		require.True(t, w.Waive("nonce"))
		require.NoError(t, k.Reclaim(t.Context()))
		require.False(t, w.Waived())
		late := before.Next("late", before.Config)
		late.Deposable = true
		_, err = store.Commit(t.Context(), dcs.Txn{If: []dcs.Guard{dcs.At(key, read.Revision)}, Then: []dcs.Op{{Key: key, Value: stored.Encode(late)}}})
		require.ErrorIs(t, err, dcs.ErrConflict, "the delayed waiver must be rejected")
		require.NoError(t, k.Reclaim(t.Context()), "there is no waiver to revoke")

		time.Sleep(k.Timing.RenewEvery)
		w.AskBriefly(t.Context(), fakePeers{}, time.Second, func(ask func()) { ask() })
		require.True(t, k.MayWaive())
		require.True(t, w.Waive("nonce"))
		require.NoError(t, w.lease.Release(t.Context()))
		require.ErrorIs(t, k.Reclaim(t.Context()), dcs.ErrConflict, "the leader was deposed")
		require.True(t, w.Waived())
	})
}

// TestRequestedReclaimIsRetried verifies that a revocation is retried after a failure, although the
// heartbeats are answered in time and therefore give no reason for one.
func TestRequestedReclaimIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := newTestHeartbeat(t)
		w, store, key := k.Lease, k.Store, k.Key
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { k.Ask(ctx, running.Go) })
		running.Go(func() { k.Watch(ctx) })
		synctest.Wait()
		require.True(t, w.Waive("nonce"))

		w.RequestReclaim()
		time.Sleep(k.Timing.Silence)
		require.True(t, w.Waived(), "the revocation fails while there is no record")
		recorded := stored.Quorum{Format: 1, Version: 3, Nonce: "x", Config: w.claims[0]}
		_, err := store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: key, Value: stored.Encode(recorded)}}})
		require.NoError(t, err)
		time.Sleep(k.Timing.Silence)
		require.False(t, w.Waived())
	})
}
