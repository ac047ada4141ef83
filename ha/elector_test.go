package ha_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/dcs/memory"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/decide/election"
	"github.com/pghad/pghad/internal/decide/rejoin"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// voter is a fake isolated standby with a fixed position.
type voter struct {
	pg.Unsupported

	position pg.Position
	fenced   bool
	stopped  bool
	err      error
	onFence  func()
}

func (*voter) Supports(pg.Feature) bool                  { return false }
func (*voter) Status(context.Context) (pg.Status, error) { return pg.Status{}, errors.ErrUnsupported }
func (*voter) Follow(context.Context, pg.Upstream) error { return errors.ErrUnsupported }

func (*voter) Fingerprint(context.Context, pg.Position) (pg.Fingerprint, error) {
	return pg.Fingerprint{}, errors.ErrUnsupported
}

func (*voter) CompareWAL(context.Context, pg.Upstream, pg.Fingerprint) error {
	return errors.ErrUnsupported
}

func (v *voter) Fence(context.Context) error {
	if v.onFence != nil {
		v.onFence()
	}
	v.fenced = v.err == nil
	return v.err
}

func (v *voter) Position(context.Context) (pg.Position, error) {
	if !v.fenced {
		return pg.Position{}, pg.ErrNotFenced
	}
	return v.position, nil
}

func (v *voter) Stop(context.Context, pg.StopMode) error {
	v.stopped = true
	return v.err
}

type ramDisk struct{ state localstate.LocalState }

func (d *ramDisk) Load() (localstate.LocalState, error) { return d.state, nil }

func (d *ramDisk) Save(s localstate.LocalState) error {
	d.state = s
	return nil
}

// bench is a set of electors that share one store. Node a was the primary of term 7 on timeline 3,
// and has failed.
type bench struct {
	t        *testing.T
	store    dcs.Store
	keys     record.Keys
	electors map[string]*ha.Elector
	voters   map[string]*voter
	memories map[string]*localstate.Memory
	lockers  []*lock.Locker
}

func newBench(t *testing.T, recorded quorum.Config, positions map[string]pg.LSN) *bench {
	t.Helper()
	keys, err := record.NewKeys("service", "test")
	require.NoError(t, err)
	cluster := memory.New(memory.Config{Clock: clock.New()})
	b := &bench{
		t: t, store: cluster.Client("records"), keys: keys,
		electors: map[string]*ha.Elector{}, voters: map[string]*voter{}, memories: map[string]*localstate.Memory{},
	}
	_, err = b.store.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{
		{Key: keys.Quorum(), Value: stored.Encode(stored.Quorum{Format: 1, Version: 12, Nonce: "q", Config: recorded})},
		{Key: keys.FailoverState(), Value: stored.Encode(stored.FailoverState{
			Format: 1, ID: 7, Nonce: "seven", Phase: stored.PhaseTaken, Winner: recorded.Primary,
		})},
		{Key: keys.History(), Value: stored.Encode(stored.History{{ID: 7, Primary: recorded.Primary.Node, Timeline: 3}})},
	}})
	require.NoError(t, err)
	for _, name := range []string{"a", "b", "c", "d"} {
		lsn, ok := positions[name]
		if !ok {
			continue
		}
		store := cluster.Client(name)
		locker, err := lock.NewLocker(lock.LockerConfig{Store: store})
		require.NoError(t, err)
		memory, err := localstate.OpenMemory(&ramDisk{localstate.LocalState{Incarnation: "1", Pledge: 7, PledgeNonce: "seven"}})
		require.NoError(t, err)
		b.voters[name] = &voter{position: pg.Position{Timeline: 3, LSN: lsn}}
		b.memories[name] = memory
		b.lockers = append(b.lockers, locker)
		b.electors[name], err = ha.NewElector(ha.ElectorConfig{
			Store: store, Locker: locker, Keys: keys, Postgres: b.voters[name], Memory: memory, Name: name,
			Rand: rand.NewChaCha8([32]byte{name[0]}),
		})
		require.NoError(t, err)
	}
	return b
}

func (b *bench) close() {
	for _, l := range b.lockers {
		require.NoError(b.t, l.Close(b.t.Context()))
	}
	require.NoError(b.t, b.store.Close())
}

func (b *bench) records() stored.Cluster {
	b.t.Helper()
	records, err := clusterstate.Read(b.t.Context(), b.store, b.keys)
	require.NoError(b.t, err)
	require.Empty(b.t, records.Errs)
	return records
}

func (b *bench) step(name string) (ha.Outcome, error) {
	b.t.Helper()
	return b.electors[name].Step(b.t.Context(), b.records())
}

// play steps the electors in turn until one of them is the leader.
func (b *bench) play(names ...string) (string, *ha.Office) {
	b.t.Helper()
	for range 10 {
		for _, name := range names {
			out, err := b.step(name)
			if err != nil {
				require.True(b.t, errors.Is(err, lock.ErrHeld) || errors.Is(err, dcs.ErrConflict), err)
			}
			if out.Office != nil {
				return name, out.Office
			}
		}
	}
	return "", nil
}

func members(names ...string) []quorum.Member {
	var all []quorum.Member
	for _, name := range names {
		all = append(all, quorum.Member{Node: name, Incarnation: "1"})
	}
	return all
}

func recordedABC() quorum.Config {
	return quorum.Config{Mode: quorum.ModeQuorum, Primary: members("a")[0], Members: members("b", "c"), K: 1}
}

// TestBasicElection covers a failover in which a has failed and c is ahead of b.
func TestBasicElection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x50000D8, "c": 0x5000148})
		defer b.close()
		winner, office := b.play("b", "c")
		require.Equal(t, "c", winner)
		require.Equal(t, uint64(8), office.Term)
		require.Equal(t, pg.Timeline(4), office.Timeline)
		require.NoError(t, office.Lease.Check())

		r := b.records()
		require.Equal(t, "c", r.Leader.Holder)
		require.Equal(t, stored.PhaseTaken, r.Failover.Value.Phase)
		require.Equal(t, "c.1 + ANY 1 (a.1, b.1)", r.Quorum.Value.String())
		require.Equal(t, uint64(13), r.Quorum.Value.Version)
		require.Equal(t, stored.Promoting{Host: "c", Term: 8}, r.Promoting.Value)
		term, err := r.InOffice()
		require.NoError(t, err)
		require.Equal(t, pg.Timeline(3), term.Parent)
		require.Zero(t, term.SwitchAt)
		for _, name := range []string{"b", "c"} {
			require.Equal(t, uint64(8), b.memories[name].State().Pledge, "%s must have promised the term", name)
			require.True(t, b.voters[name].fenced)
		}
	})
}

func TestElectionNeedsVotesOfTheRecordedSet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "d": 0x9000000})
		defer b.close()
		winner, _ := b.play("b", "d")
		require.Empty(t, winner, "a vote from an unrecorded node must not count")
		out, err := b.step("b")
		require.NoError(t, err)
		require.Equal(t, election.Wait, out.Plan.Action)
		require.Contains(t, out.Plan.Why, "missing: a, c")
	})
}

// TestVoteComesAfterPledgeAndFence verifies that the promised term is saved before the server is
// isolated, and that no vote is cast if the isolation fails.
func TestVoteComesAfterPledgeAndFence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "c": 0x5000000})
		defer b.close()
		_, err := b.step("b")
		require.NoError(t, err)
		var pledged uint64
		b.voters["b"].onFence = func() { pledged = b.memories["b"].State().Pledge }
		b.voters["b"].err = errors.New("startup process is busy")
		_, err = b.step("b")
		require.ErrorContains(t, err, "startup process is busy")
		require.Equal(t, uint64(8), pledged)
		require.Empty(t, b.records().Votes)

		b.voters["b"].err = nil
		_, err = b.step("b")
		require.NoError(t, err)
		require.Len(t, b.records().ValidVotes(), 1)
	})
}

// TestNoVoteForAnElectionThatHasChanged verifies that a vote is rejected if the records changed
// after they were read.
func TestNoVoteForAnElectionThatHasChanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "c": 0x5000000})
		defer b.close()
		_, err := b.step("b") // opens the election
		require.NoError(t, err)
		stale := b.records()
		winner, _ := b.play("b", "c")
		require.Equal(t, "b", winner)
		votes := len(b.records().Votes)
		_, err = b.electors["c"].Step(t.Context(), stale)
		require.Error(t, err)
		require.Len(t, b.records().Votes, votes)
	})
}

func TestRolledBackDataDoesNotVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "c": 0x5000000})
		defer b.close()
		require.NoError(t, b.memories["b"].Update(func(s *localstate.LocalState) {
			s.Published = pg.Position{Timeline: 3, LSN: 0x5000001}
		}))
		_, err := b.step("b")
		require.NoError(t, err)
		_, err = b.step("b")
		require.ErrorIs(t, err, ha.ErrRolledBack)
		require.Empty(t, b.records().Votes)
	})
}

// TestManuallyPromotedDataDoesNotVote verifies that a node cannot vote with a timeline that no term
// started, although it is newer than all others.
func TestManuallyPromotedDataDoesNotVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "c": 0x5000000})
		defer b.close()
		b.voters["b"].position = pg.Position{Timeline: 4, LSN: 0x4000000}
		_, err := b.step("b")
		require.NoError(t, err)
		_, err = b.step("b")
		require.ErrorIs(t, err, ha.ErrUnrecordedTimeline)
		require.Empty(t, b.records().Votes)
	})
}

func TestInconsistentVoterIsCountedButCannotWin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x9000000, "c": 0x5000000})
		defer b.close()
		require.NoError(t, b.memories["b"].Update(func(s *localstate.LocalState) { s.Floor = pg.Position{Timeline: 3, LSN: 0xA000000} }))
		winner, _ := b.play("b", "c")
		require.Equal(t, "c", winner)
		require.True(t, b.voters["b"].stopped, "an inconsistent standby must be isolated by stopping it")
	})
}

// TestTakeOverNeedsUnchangedQuorum verifies that the winner cannot take over if the former primary
// wrote the quorum record after the election started.
func TestTakeOverNeedsUnchangedQuorum(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "c": 0x5000000})
		defer b.close()
		for range 2 {
			for _, name := range []string{"b", "c"} {
				_, _ = b.step(name)
			}
		}
		r := b.records()
		require.NotEqual(t, stored.PhaseTaken, r.Failover.Value.Phase)
		late := r.Quorum.Value
		late.Members, late.Version = members("c"), 13
		_, err := dcs.CompareAndSwap(t.Context(), b.store, b.keys.Quorum(), r.Quorum.Revision, stored.Encode(late), "")
		require.NoError(t, err)
		winner, _ := b.play("b", "c")
		require.Empty(t, winner)
		require.False(t, b.records().Leader.Held())
	})
}

// TestTakeOverRespectsTheTimelineRecord raises that record as a forced failover does. A read is not a
// snapshot, so the winner may see the decision without it.
func TestTakeOverRespectsTheTimelineRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x5000000, "c": 0x5000000})
		defer b.close()
		outdated := b.records().Timeline
		b.write(b.keys.Timeline(), 40)
		for range 10 {
			for _, name := range []string{"b", "c"} {
				now := b.records()
				now.Timeline = outdated
				out, _ := b.electors[name].Step(t.Context(), now)
				require.Nil(t, out.Office)
			}
		}
		require.Equal(t, stored.PhaseWon, b.records().Failover.Value.Phase)
		_, office := b.play("b", "c")
		require.Equal(t, pg.Timeline(41), office.Timeline)
	})
}

// TestManagerThatDiesIsReplaced verifies that another coordinator continues the election with the
// existing votes.
func TestManagerThatDiesIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		recorded := recordedABC()
		recorded.Members = members("b", "c", "d")
		b := newBench(t, recorded, map[string]pg.LSN{"b": 0x5000000, "c": 0x6000000, "d": 0x5000000})
		defer b.close()
		_, err := b.step("b") // opens the election and then fails
		require.NoError(t, err)
		_, err = b.step("c")
		require.NoError(t, err)
		require.NoError(t, b.lockers[0].Close(t.Context()))
		b.lockers = b.lockers[1:]
		winner, office := b.play("c", "d")
		require.Empty(t, winner, "R = 3")
		require.Nil(t, office)
		require.Equal(t, uint64(8), b.records().Failover.Value.ID, "the election ID must not change")
	})
}

// TestMissingWinnerIsReplaced verifies that a new election starts after the deadline plus one TTL.
func TestMissingWinnerIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"a": 0x1000000, "b": 0x6000000, "c": 0x5000000})
		defer b.close()
		for _, name := range []string{"c", "b", "c", "b", "c"} { // open, wait, vote, vote, name
			if _, err := b.step(name); err != nil {
				require.ErrorIs(t, err, lock.ErrHeld)
			}
		}
		require.Equal(t, stored.PhaseWon, b.records().Failover.Value.Phase)
		require.Equal(t, "b.1", b.records().Failover.Value.Winner.String())
		out, err := b.step("c")
		require.NoError(t, err)
		require.Equal(t, election.Wait, out.Plan.Action)
		time.Sleep(19 * time.Second)
		out, _ = b.step("c")
		require.Equal(t, election.Wait, out.Plan.Action)
		time.Sleep(2 * time.Second)
		out, err = b.step("c")
		require.NoError(t, err)
		require.Equal(t, election.Open, out.Plan.Action)
		require.Equal(t, uint64(9), b.records().Failover.Value.ID)
		_, err = b.step("b")
		require.NoError(t, err, "the former winner votes again")
	})
}

func TestNewElectorValidatesConfig(t *testing.T) {
	t.Parallel()
	_, err := ha.NewElector(ha.ElectorConfig{})
	require.ErrorContains(t, err, "required")
}

// write replaces a record unconditionally.
func (b *bench) write(key string, value any) {
	b.t.Helper()
	_, err := b.store.Commit(b.t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Value: stored.Encode(value)}}})
	require.NoError(b.t, err)
}

// TestNoVoteFromTheWrongDirectory verifies that a node does not vote with an unfinished clone while
// its old data is set aside. A node that is bound by a promise can reach the election before it has
// restored the old data.
func TestNoVoteFromTheWrongDirectory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t, recordedABC(), map[string]pg.LSN{"b": 0x50000D8, "c": 0x5000148})
		defer b.close()
		require.NoError(t, b.memories["c"].Update(func(s *localstate.LocalState) { s.Aside = rejoin.AsideVote }))
		var refused error
		for range 10 {
			for _, name := range []string{"b", "c"} {
				out, err := b.step(name)
				require.Nil(t, out.Office, "one vote is not a quorum")
				if name == "c" && err != nil {
					refused = err
				}
			}
		}
		require.ErrorContains(t, refused, "old data directory has been restored")
		require.False(t, b.voters["c"].fenced)
		for _, vote := range b.records().Votes {
			require.NotEqual(t, "c", vote.Member.Node)
		}
	})
}
