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
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/timing"
	"github.com/pghad/pghad/pg"
)

// brief is how long brief promises are.
const brief = 1300 * time.Millisecond

func life(node string) quorum.Member { return quorum.Member{Node: node, Incarnation: "1"} }

// member is a promiser of b that follows term 7.
func newPromiser(clk clock.Clock, asked *int) *Promiser {
	p := &Promiser{clock: clk, longest: 10 * time.Second, ask: func() { *asked++ }, why: "not looked yet"}
	p.Allow(life("b"), 7, "x")
	p.Arm(10 * time.Second)
	return p
}

func request(change func(*leadership.PromiseRequest)) leadership.PromiseRequest {
	ask := leadership.PromiseRequest{Term: 7, Nonce: "x", Primary: life("a"), Member: life("b"), For: 10 * time.Second}
	if change != nil {
		change(&ask)
	}
	return ask
}

func TestPromiser(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare func(*Promiser)
		ask     func(*leadership.PromiseRequest)
		why     string // "": given
	}{
		"given":            {nil, nil, ""},
		"another life":     {nil, func(r *leadership.PromiseRequest) { r.Member.Incarnation = "2" }, "this is b.1, and b.2 was asked"},
		"another term":     {nil, func(r *leadership.PromiseRequest) { r.Term = 6 }, "follows term 7"},
		"another nonce":    {nil, func(r *leadership.PromiseRequest) { r.Nonce = "y" }, "follows term 7"},
		"too long":         {nil, func(r *leadership.PromiseRequest) { r.For = 11 * time.Second }, "at most 10s is given"},
		"for nothing":      {nil, func(r *leadership.PromiseRequest) { r.For = 0 }, "at most 10s is given"},
		"follows nobody":   {func(p *Promiser) { p.Deny("this node follows no primary") }, nil, "follows no primary"},
		"sees an election": {func(p *Promiser) { p.Deny("this node sees election 8 (fencing)") }, nil, "election 8"},
		"not durable yet":  {func(p *Promiser) { p.Arm(0) }, nil, "not ready yet"},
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
			require.Equal(t, life("b"), answer.Member)
			require.Equal(t, c.why == "", p.Bound() > 0, "who has not promised is not bound")
		})
	}
}

func TestPromiseIsKeptAlsoWhenNoMoreAreGiven(t *testing.T) {
	t.Parallel()
	clk, asked := clock.NewMock(), 0
	p := newPromiser(clk, &asked)
	require.True(t, p.Promise(request(nil)).Given)
	p.Deny("an election is open")
	clk.Add(9 * time.Second)
	require.Equal(t, time.Second, p.Bound())
	require.False(t, p.Disarm(), "a restart must know of it")
	shorter := request(func(r *leadership.PromiseRequest) { r.For = time.Millisecond })
	p.Allow(life("b"), 7, "x")
	require.True(t, p.Promise(shorter).Given)
	require.Equal(t, time.Second, p.Bound(), "a later promise takes nothing back")
	clk.Add(time.Second)
	require.Zero(t, p.Bound())
	require.False(t, p.Disarm(), "who has just asked will ask again")
	clk.Add(10 * time.Second)
	require.True(t, p.Disarm())
	require.False(t, p.Promise(request(nil)).Given, "nothing is promised that a restart would not know of")
	require.Equal(t, 1, asked, "the loop is asked to make it possible")
	waiting, armed := p.Waiting()
	require.True(t, waiting)
	require.False(t, armed)
	require.False(t, p.Disarm(), "somebody waits")
	p.Deny("an election is open")
	waiting, _ = p.Waiting()
	require.False(t, waiting, "in vain")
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

// tellers answer for all members but those that are silent.
type tellers map[string]bool

func (silent tellers) AskPromise(ctx context.Context, peer leadership.Peer, ask leadership.PromiseRequest) (leadership.Promise, error) {
	if silent[peer.Name] {
		<-ctx.Done()
		return leadership.Promise{}, errors.New("no answer")
	}
	return leadership.Promise{Given: true, Member: ask.Member}, nil
}

// inOffice gives a warrant on a fresh lease, with b and c as members and k.
func inOffice(t *testing.T, k int) (*Warrant, *memory.Cluster) {
	t.Helper()
	store := memory.New(memory.Config{Clock: clock.New()})
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store.Client("a"), Clock: clock.New()})
	require.NoError(t, err)
	lease, err := locker.TryAcquire(t.Context(), "/leader", []byte("a"))
	require.NoError(t, err)
	recorded := quorum.Config{Mode: quorum.ModeQuorum, Primary: life("a"), Members: []quorum.Member{life("b"), life("c")}, K: k}
	w := New(locker, lease, recorded, request(nil), brief)
	w.Seen(true, false, []leadership.Peer{{Name: "b", APIURL: "b"}, {Name: "c", APIURL: "c"}})
	t.Cleanup(func() { require.NoError(t, locker.Close(context.WithoutCancel(t.Context()))) })
	return w, store
}

// loseLease ends the lease as the store's loss does in the end.
func loseLease(t *testing.T, w *Warrant) {
	t.Helper()
	require.NoError(t, w.lease.Release(t.Context()))
}

func TestWarrantLastsAsLongAsThePromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		require.NoError(t, w.Check())
		w.Ask(t.Context(), tellers{})
		loseLease(t, w)
		worth := w.timing.Window(10 * time.Second)
		left, err := w.Lasts()
		require.ErrorIs(t, err, lock.ErrReleased, "why the lease does not count")
		require.Equal(t, worth, left)
		require.Equal(t, time.Now().Add(worth), w.Until())
		time.Sleep(left - 1)
		require.NoError(t, w.Check())
		time.Sleep(1)
		require.ErrorIs(t, w.Check(), pg.ErrNoWarrant)
	})
}

func TestWarrantNeedsKPromisesOfEveryRecordThatMayBeInForce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		onlyB := tellers{"c": true}
		ask := func(who tellers) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			w.Ask(ctx, who)
		}
		require.False(t, w.StandsAlone())
		ask(onlyB)
		require.True(t, w.StandsAlone(), "one of two is k")

		wider := quorum.Config{Mode: quorum.ModeQuorum, Primary: life("a"), Members: []quorum.Member{life("c"), life("d")}, K: 1}
		w.Propose(wider)
		require.False(t, w.StandsAlone(), "a record that may have landed counts c and d only")
		ask(tellers{})
		require.True(t, w.StandsAlone(), "b for the one, c for the other")
		w.Settle(quorum.Config{Mode: quorum.ModeQuorum, Primary: life("a"), Members: []quorum.Member{life("b"), life("c"), life("d")}, K: 3})
		require.False(t, w.StandsAlone(), "d has not been asked")
		w.Settle(quorum.Config{Mode: quorum.ModeQuorum, Primary: life("a")})
		require.True(t, w.StandsAlone(), "with k = 0 no election can do without this node")
	})
}

// TestWarrantNeedsAllPromisesInModeAsync: there one vote may decide an election, whatever k is.
func TestWarrantNeedsAllPromisesInModeAsync(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		w.Settle(quorum.Config{Mode: quorum.ModeAsync, Primary: life("a"), Members: []quorum.Member{life("b"), life("c")}})
		require.False(t, w.StandsAlone(), "b or c may be elected by its own vote")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		w.Ask(ctx, tellers{"c": true})
		require.False(t, w.StandsAlone(), "c has not promised")
		w.Ask(t.Context(), tellers{})
		require.True(t, w.StandsAlone())
		loseLease(t, w)
		require.NoError(t, w.Check())
		left, _ := w.Lasts()
		time.Sleep(left)
		require.ErrorIs(t, w.Check(), pg.ErrNoWarrant)
	})
}

func TestWarrantOfAnotherTermHasNoOldPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		w.Ask(t.Context(), tellers{})
		next := request(func(r *leadership.PromiseRequest) { r.Term = 8 })
		w.Renewed(w.lease, w.claims[0], next)
		loseLease(t, w)
		require.Error(t, w.Check())
	})
}

func TestWarrantAsksNobodyForAServerThatDoesNotServe(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		w.Seen(false, false, nil)
		w.Ask(t.Context(), tellers{})
		require.False(t, w.StandsAlone())
		w.Seen(false, true, nil)
		loseLease(t, w)
		require.NoError(t, w.Check(), "maintenance")
		w.Seen(false, false, nil)
		require.ErrorIs(t, w.Check(), lock.ErrReleased)
		w.Seen(false, true, nil)
		require.ErrorIs(t, w.Check(), lock.ErrReleased, "an end is final")
	})
}

func TestWarrantGuardStopsWhenTheLastPromiseEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, store := inOffice(t, 1)
		w.Ask(t.Context(), tellers{})
		asked, stopped := time.Now(), make(chan time.Time, 1)
		go func() {
			_ = w.Enforce(t.Context(), Server{Stop: func(error) error { stopped <- time.Now(); return nil }})
		}()
		require.True(t, store.Expire(w.lease.Session()))
		require.Equal(t, asked.Add(w.timing.Window(10*time.Second)), <-stopped)
	})
}

func TestWarrantGuardOutlivesALeaseThatWasReleased(t *testing.T) {
	t.Parallel()
	for _, promises := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w, _ := inOffice(t, 1)
			if promises {
				w.Ask(t.Context(), tellers{})
			}
			stopped := make(chan error, 1)
			go func() {
				_ = w.Enforce(t.Context(), Server{Stop: func(cause error) error { stopped <- cause; return nil }})
			}()
			loseLease(t, w)
			require.ErrorIs(t, <-stopped, lock.ErrReleased, "its key is gone, and the server serves")
		})
	}
}

func TestWarrantGuardLeavesTheServerOfATermThatWasLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		ended := make(chan error, 1)
		go func() { ended <- w.Enforce(t.Context(), Server{}) }()
		w.Leave(errors.New("resigned"))
		require.NoError(t, <-ended)
	})
}

// TestProbeIsNoQuestion: what a probe sends binds no node, and is not taken for a request
// to be ready for promises.
func TestProbeIsNoQuestion(t *testing.T) {
	t.Parallel()
	p := &Promiser{clock: clock.New(), longest: time.Minute, ask: func() { t.Error("it is asked for") }}
	for _, following := range []bool{false, true} {
		if following {
			p.Allow(life("b"), 7, "nonce")
		}
		answer := p.Promise(leadership.PromiseRequest{Cluster: "c", Term: 1<<64 - 1, Nonce: "probe", Member: life("b"), Primary: life("a"), For: 1})
		require.False(t, answer.Given)
		require.Zero(t, p.Bound())
		require.Zero(t, p.asked)
	}
}

// TestPromiserIsFreedOfOneTermOnly: the message that a term has ended may be late, and the same primary lead again.
func TestPromiserIsFreedOfOneTermOnly(t *testing.T) {
	t.Parallel()
	clk, asked := clock.NewMock(), 0
	p := newPromiser(clk, &asked)
	ended := func(term uint64) leadership.PromiseRequest {
		return request(func(r *leadership.PromiseRequest) { r.Term, r.For, r.Ended = term, 1, true })
	}
	require.False(t, p.Promise(ended(7)).Given, "nothing was promised")
	require.True(t, p.Promise(request(nil)).Given)
	require.False(t, p.Promise(ended(6)).Given)
	require.Equal(t, 10*time.Second, p.Bound())

	p.Allow(life("b"), 8, "x")
	require.True(t, p.Promise(request(func(r *leadership.PromiseRequest) { r.Term, r.For = 8, time.Second })).Given)
	require.False(t, p.Promise(ended(7)).Given, "it has come too late")
	require.True(t, p.Promise(ended(8)).Given)
	require.Equal(t, 10*time.Second, p.Bound(), "the promise to term 7 stays in force")
	require.Equal(t, 1, asked, "the loop may go on with an election")
}

// TestBriefPromisesNeedNoPreparation: a restart always waits for one of them, and for a longer one only if it is prepared.
func TestBriefPromisesNeedNoPreparation(t *testing.T) {
	t.Parallel()
	clk, asked := clock.NewMock(), 0
	p := newPromiser(clk, &asked)
	p.brief = brief
	p.Arm(brief)
	briefly := request(func(r *leadership.PromiseRequest) { r.For = brief })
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
	require.True(t, p.Disarm(), "only brief ones are in force")
	require.False(t, p.Promise(request(nil)).Given)
}

// waived gives a warrant on a lease that is waived: b and c have promised.
func waived(t *testing.T) *Warrant {
	t.Helper()
	w, _ := inOffice(t, 1)
	require.False(t, w.Waive("nonce"), "no member has promised anything")
	w.AskBriefly(t.Context(), tellers{}, time.Second, func(ask func()) { ask() })
	require.True(t, w.Waive("nonce"))
	return w
}

// worth is how long a brief promise counts: the time for stopping the server is not taken off.
func worth(w *Warrant) time.Duration { return w.timing.Window(brief) + w.timing.Margin }

// TestLeaseDoesNotCountWhileItIsWaived: members may depose the leader then.
func TestLeaseDoesNotCountWhileItIsWaived(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := waived(t)
		left, _ := w.Lasts()
		require.Equal(t, worth(w), left)
		require.Greater(t, w.Deadline(), 5*time.Second, "the guard goes by the lease: the agent may be restarted")
		require.ErrorIs(t, w.Right().Check(), ErrWaived, "the quorum is not changed")

		time.Sleep(left / 4)
		_, now := w.Falters()
		require.False(t, now)
		time.Sleep(left / 2)
		_, now = w.Falters()
		require.True(t, now, "it is time to take the lease back")
		w.Reclaimed()
		require.NoError(t, w.Right().Check())
		time.Sleep(left)
		require.NoError(t, w.Check(), "the lease counts again")
	})
}

// enforced runs Enforce and returns a function that lists what it has done to the server so far.
func enforced(t *testing.T, w *Warrant, suspendErr error) func() []string {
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
	heartbeat := func(t *testing.T, w *Warrant) {
		w.AskBriefly(t.Context(), tellers{}, time.Second, func(ask func()) { ask() })
	}
	for name, tc := range map[string]struct {
		then func(*testing.T, *Warrant)
		want string
	}{
		"new promises":          {heartbeat, "resume"},
		"the waiver is revoked": {func(_ *testing.T, w *Warrant) { w.Reclaimed() }, "resume"},
		"new promises after the lease has ended": {func(t *testing.T, w *Warrant) {
			loseLease(t, w)
			w.Seen(false, false, nil) // a suspended server does not respond
			heartbeat(t, w)
		}, "resume"},
		"no proof": {func(_ *testing.T, w *Warrant) { time.Sleep(w.timing.TTL) }, "stop"},
		"maintenance is no proof": {func(_ *testing.T, w *Warrant) {
			w.Seen(true, true, nil)
			time.Sleep(w.timing.TTL)
		}, "stop"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := waived(t)
				actions := enforced(t, w, nil)
				time.Sleep(worth(w) - 1)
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
		actions := enforced(t, w, errors.New("operation not permitted"))
		time.Sleep(worth(w))
		require.Equal(t, []string{"suspend", "stop"}, actions())
		require.Zero(t, w.Deadline())
	})
}

// TestGuardHearsOfBriefPromises when the lease has ended: members may not be ready for longer ones yet.
func TestGuardHearsOfBriefPromises(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, _ := inOffice(t, 1)
		ask := func() { w.AskBriefly(t.Context(), tellers{}, time.Second, func(ask func()) { ask() }) }
		ask()
		loseLease(t, w)
		until := time.Now().Add(w.Deadline()) // as the guard knows it
		for range 40 {
			time.Sleep(brief / 4)
			require.True(t, time.Now().Before(until), "it would stop the server")
			ask()
			select {
			case <-w.Moved():
				until = time.Now().Add(w.Deadline())
			default:
			}
		}
	})
}

// TestReclaimWritesTheRecordAnew, whatever the store shows: the write that waives the lease may still be on its way.
func TestReclaimWritesTheRecordAnew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, shared := inOffice(t, 1)
		store, key := shared.Client("records"), "/quorum"
		k := Keeper{
			Warrant: w, Peers: tellers{}, Store: store, Key: key, Timing: timing.Timing{}.Defaults(), Clock: clock.New(),
			Hangs: func() error { return nil },
		}
		before := record.Quorum{Format: 1, Version: 3, Nonce: "x", Config: w.claims[0]}
		_, err := store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Value: record.Encode(before)}}})
		require.NoError(t, err)
		read, err := store.Get(t.Context(), key)
		require.NoError(t, err)

		w.AskBriefly(t.Context(), tellers{}, time.Second, func(ask func()) { ask() })
		require.True(t, w.Waive("nonce"))
		require.NoError(t, k.Reclaim(t.Context()))
		require.False(t, w.Waived())
		late := before.Next("late", before.Config)
		late.Deposable = true
		_, err = store.Commit(t.Context(), dcs.Txn{If: []dcs.Guard{dcs.At(key, read.Revision)}, Then: []dcs.Op{{Key: key, Value: record.Encode(late)}}})
		require.ErrorIs(t, err, dcs.ErrConflict, "it can no longer land")
		require.NoError(t, k.Reclaim(t.Context()), "there is nothing to take back")

		time.Sleep(k.Timing.RenewEvery)
		w.AskBriefly(t.Context(), tellers{}, time.Second, func(ask func()) { ask() })
		require.True(t, k.MayWaive())
		require.True(t, w.Waive("nonce"))
		require.NoError(t, w.lease.Release(t.Context()))
		require.ErrorIs(t, k.Reclaim(t.Context()), dcs.ErrConflict, "it was deposed")
		require.True(t, w.Waived())
	})
}
