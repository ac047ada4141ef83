package dcstest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
	"github.com/pghad/pghad/internal/timectx"
)

// caseTimeout makes a hanging case fail. It is measured on the reference clock.
const caseTimeout = 5 * time.Minute

// suiteCase tests one clause of the contract.
type suiteCase struct {
	name string
	// meaning describes the consequence of a failure for users of the store.
	meaning string
	run     func(t *testing.T, e *env)
	needs   []capability
}

// disruptive reports whether the case disrupts the shared backend rather than only its own clients.
func (c suiteCase) disruptive() bool {
	return slices.ContainsFunc(c.needs, func(a capability) bool { return a.disruptive })
}

// group is a named set of cases.
type group struct {
	name  string
	cases []suiteCase
}

func groups() []group {
	return []group{
		{name: "Store", cases: storeCases},
		{name: "Watch", cases: watchCases},
		{name: "Session", cases: sessionCases},
		{name: "Fault", cases: slices.Concat(faultCases, gatewayCases)},
		{name: "Lock", cases: lockCases},
	}
}

// Run runs all cases as subtests, and then logs which ones were omitted.
func Run[C Cluster](t *testing.T, h Harness[C]) {
	t.Helper()
	h.Traits = h.Traits.withDefaults()
	if h.Leaf == nil {
		h.Leaf = func(t *testing.T, body func(*testing.T)) {
			t.Helper()
			body(t)
		}
	}
	var left omissions
	for _, g := range groups() {
		// The group itself is not parallel, so the next group waits for all of its cases. Within a
		// group, the disruptive cases run first, one at a time.
		t.Run(g.name, func(t *testing.T) {
			for _, c := range g.cases {
				full := g.name + "/" + c.name
				if h.only != nil && !slices.Contains(h.only, full) {
					continue
				}
				if why := h.omits(g, c); why != "" {
					left.add(why, full)
					continue
				}
				t.Run(c.name, func(t *testing.T) {
					if !c.disruptive() {
						t.Parallel()
					}
					h.runCase(t, c)
				})
			}
		})
	}
	for _, line := range left.lines() {
		t.Log(line)
	}
}

// omits returns the reason why a case cannot run, or "".
func (h Harness[C]) omits(g group, c suiteCase) string {
	if g.name == "Lock" && h.Lock == nil {
		return "Harness.Lock is not set"
	}
	var zero C
	for _, needed := range c.needs {
		if !needed.of(zero) {
			return fmt.Sprintf("%T does not implement %s", zero, needed.name)
		}
	}
	return ""
}

// omissions groups the omitted cases by reason.
type omissions struct {
	reasons []string
	cases   map[string][]string
}

func (o *omissions) add(why, name string) {
	if o.cases == nil {
		o.cases = map[string][]string{}
	}
	if o.cases[why] == nil {
		o.reasons = append(o.reasons, why)
	}
	o.cases[why] = append(o.cases[why], name)
}

func (o *omissions) lines() []string {
	var lines []string
	for _, why := range o.reasons {
		lines = append(lines, fmt.Sprintf("NOT TESTED, because %s: %s", why, strings.Join(o.cases[why], ", ")))
	}
	return lines
}

func (h Harness[C]) runCase(t *testing.T, c suiteCase) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("consequence of this failure: %s", c.meaning)
		}
	})
	h.Leaf(t, func(t *testing.T) {
		t.Helper()
		c.run(t, h.newEnv(t, c.name))
	})
}

// runs counts the executed test cases. The count makes the keys and client names of each execution
// unique.
var runs atomic.Uint64

// env is the fixture of a case.
type env struct {
	cluster Cluster
	traits  Traits
	lock    func(context.Context, Contender) error
	ctx     context.Context // expires with the case's timeout
	ends    time.Time       // shortly before that timeout, so that retries can fail with their own error
	clk     clock.Clock     // the reference clock
	run     uint64          // unique number of this case run
	base    string          // prefix of all of the case's keys, ending in a slash

	background sync.WaitGroup // goroutines that exit once the clients are closed and ctx is done
}

func (h Harness[C]) newEnv(t *testing.T, name string) *env {
	t.Helper()
	cluster := h.New(t)
	caseTimeout := cmp.Or(h.caseTimeout, caseTimeout)
	ctx, cancel := timectx.With(t.Context(), cluster.True(), caseTimeout, "the case")
	run := runs.Add(1)
	e := &env{
		cluster: cluster,
		traits:  h.Traits,
		lock:    h.Lock,
		ctx:     ctx,
		ends:    cluster.True().Now().Add(caseTimeout - caseTimeout/10),
		clk:     cluster.True(),
		run:     run,
		base:    fmt.Sprintf("/dcstest/%s-%d/", name, run),
	}
	t.Cleanup(e.background.Wait)
	t.Cleanup(cancel)
	return e
}

func (e *env) key(name string) string { return e.base + name }

// who returns the cluster-wide name of one of the case's clients.
func (e *env) who(client string) string { return fmt.Sprintf("%s-%d", client, e.run) }

// client opens a connection that is closed at the end of the case.
func (e *env) client(t *testing.T, name string) dcs.Store {
	t.Helper()
	s, _ := e.clientWithClock(t, name)
	return s
}

func (e *env) clientWithClock(t *testing.T, name string) (dcs.Store, clock.Clock) {
	t.Helper()
	s, clk := e.cluster.Client(t, e.who(name))
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Errorf("could not close client %s: %v", name, err)
		}
	})
	return s, clk
}

// session opens a session that is closed at the end of the case. It retries, because a server that
// the previous case killed may not know the leader yet.
func (e *env) session(t *testing.T, s dcs.Store, ttl time.Duration) (session dcs.Session) {
	t.Helper()
	e.until(t, "open a session", func(ctx context.Context) (err error) {
		session, err = s.NewSession(ctx, ttl)
		return err
	})
	t.Cleanup(func() {
		// This only avoids leaving sessions in a shared backend. It may fail, because the client
		// may be closed or the session lost.
		ctx, cancel := timectx.With(context.WithoutCancel(e.ctx), e.clk, RealTimeSlack, "closing a session")
		defer cancel()
		_ = session.Close(ctx)
	})
	return session
}

// shortSession opens a short-lived session and binds the named keys to it. It also returns when the
// session was requested.
func (e *env) shortSession(t *testing.T, s dcs.Store, names ...string) (session dcs.Session, sent time.Time) {
	t.Helper()
	return e.boundSession(t, s, e.ttl(), names...)
}

// boundSession is like shortSession with a custom TTL. It retries after a stall; see abandon.
func (e *env) boundSession(t *testing.T, s dcs.Store, ttl time.Duration, names ...string) (session dcs.Session, sent time.Time) {
	t.Helper()
	for {
		sent = e.clk.Now()
		session = e.session(t, s, ttl)
		err := e.createAll(s, session.ID(), names)
		if err == nil {
			return session, sent
		}
		e.abandon(t, s, session, sent, err, names...)
	}
}

// abandon verifies that a stall of the host explains why binding keys to a short session failed. It
// then removes the session and the keys, so that the caller can try again.
func (e *env) abandon(t *testing.T, s dcs.Store, session dcs.Session, sent time.Time, failure error, names ...string) {
	t.Helper()
	if errors.Is(failure, dcs.ErrUnavailable) || errors.Is(failure, dcs.ErrAmbiguous) {
		// A ZooKeeper client drops a silent connection after two thirds of the TTL.
		require.GreaterOrEqual(t, e.clk.Since(sent), session.TTL()/2, "the call failed early: %v", failure)
	} else {
		require.ErrorIs(t, failure, dcs.ErrSessionLost)
		require.GreaterOrEqual(t, e.clk.Since(sent), session.TTL(), "the session expired early")
	}
	e.until(t, "close the session", session.Close)
	for _, name := range names {
		e.until(t, "delete "+name, func(ctx context.Context) error {
			kv, err := s.Get(ctx, e.key(name))
			if errors.Is(err, dcs.ErrNotFound) {
				return nil
			}
			if err != nil {
				return err
			}
			return guarded.Delete(ctx, s, kv.Key, kv.Revision)
		})
	}
}

func (e *env) createAll(s dcs.Store, session dcs.SessionID, names []string) error {
	var txn dcs.Txn
	for _, name := range names {
		txn.If = append(txn.If, dcs.At(e.key(name), 0))
		txn.Then = append(txn.Then, dcs.Op{Key: e.key(name), Session: session})
	}
	if _, err := s.Commit(e.ctx, txn); err != nil {
		return fmt.Errorf("create the keys of a short session: %w", err)
	}
	return nil
}

// ttl returns a short TTL that the backend supports.
func (e *env) ttl() time.Duration { return e.traits.clamp(time.Second) }

// longTTL returns a TTL that is long enough not to expire during a test case.
func (e *env) longTTL() time.Duration { return e.traits.clamp(longTTL) }

// put writes a key unconditionally.
func (e *env) put(t *testing.T, s dcs.Store, name, value string) dcs.Revision {
	t.Helper()
	rev, err := dcs.Put(e.ctx, s, e.key(name), []byte(value))
	require.NoError(t, err)
	return rev
}

// create creates a key in a session.
func (e *env) create(t *testing.T, s dcs.Store, name string, session dcs.SessionID) dcs.Revision {
	t.Helper()
	rev, err := dcs.Create(e.ctx, s, e.key(name), []byte(name), session)
	require.NoError(t, err)
	return rev
}

// get reads a key that must exist.
func (e *env) get(t *testing.T, s dcs.Store, name string) dcs.KV {
	t.Helper()
	kv, err := s.Get(e.ctx, e.key(name))
	require.NoError(t, err)
	return kv
}

// absent asserts that a key does not exist.
func (e *env) absent(t *testing.T, s dcs.Store, name string) {
	t.Helper()
	_, err := s.Get(e.ctx, e.key(name))
	require.ErrorIs(t, err, dcs.ErrNotFound)
}

// sleep waits on the reference clock.
func (e *env) sleep(t *testing.T, d time.Duration) {
	t.Helper()
	require.NoError(t, timectx.Sleep(e.ctx, e.clk, d))
}

// next returns the next state from a watch, skipping errors.
func (e *env) next(t *testing.T, updates <-chan dcs.Update) []dcs.KV {
	t.Helper()
	return e.nextUpdate(t, updates).KVs
}

// nextUpdate is like next, but returns the whole update.
func (e *env) nextUpdate(t *testing.T, updates <-chan dcs.Update) dcs.Update {
	t.Helper()
	for {
		select {
		case u, open := <-updates:
			require.True(t, open, "the watch was closed")
			if u.Err == nil {
				return u
			}
			t.Logf("watch error: %v", u.Err)
		case <-e.ctx.Done():
			require.NoError(t, context.Cause(e.ctx), "waiting for a watch update")
		}
	}
}

// await reads a watch until its state satisfies want.
func (e *env) await(t *testing.T, updates <-chan dcs.Update, want func([]dcs.KV) bool) []dcs.KV {
	t.Helper()
	for {
		if kvs := e.next(t, updates); want(kvs) {
			return kvs
		}
	}
}

// awaitClosed reads a watch until it is closed.
func (e *env) awaitClosed(t *testing.T, updates <-chan dcs.Update) {
	t.Helper()
	for {
		select {
		case _, open := <-updates:
			if !open {
				return
			}
		case <-e.ctx.Done():
			require.NoError(t, context.Cause(e.ctx), "waiting for a watch to be closed")
		}
	}
}

// keys returns the keys of kvs without the case's prefix.
func (e *env) keys(kvs []dcs.KV) []string {
	names := make([]string, 0, len(kvs))
	for _, kv := range kvs {
		names = append(names, kv.Key[len(e.base):])
	}
	return names
}
