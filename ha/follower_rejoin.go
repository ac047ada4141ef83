package ha

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/pghad/pghad/ha/internal/follow"
	"github.com/pghad/pghad/ha/leadership"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/rejoin"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// restOnOwnData makes the node hold still on what it has: a running server is
// fenced, a stopped one is started as a fenced standby, so that its position is
// the end of what it holds.
func (f *follower) restOnOwnData(ctx context.Context, v observation) error {
	local := f.memory.State()
	if v.data != role.DataPresent || local.Creating {
		return nil
	}
	f.server.detached()
	if local.BelowFloor() && !v.server.IsStandby() {
		// It cannot be opened without its source: at rest it is stopped.
		return f.server.stop(ctx, pg.StopImmediate)
	}
	if v.server.Ended() {
		if err := f.startStandby(ctx, pg.Upstream{}); err != nil {
			return err
		}
	}
	f.replica.Unusable = ""
	ctx, cancel := timectx.With(ctx, f.cfg.Clock, f.cfg.Timing.ElectionTimeout, "fence")
	defer cancel()
	if _, err := f.cfg.Postgres.Position(ctx); err == nil {
		return nil // it has voted, or was started so: it is fenced
	}
	if err := f.cfg.Effects.Run("follow/fence", func() error { return f.cfg.Postgres.Fence(ctx) }); err != nil {
		return fmt.Errorf("fence: %w", err)
	}
	return nil
}

// unfit counts the times that the server did not start on its own data because of that, and
// reports whether that is enough: the data is then replaced as soon as it is not needed.
func (f *follower) unfit(err error) bool {
	if _, later := errors.AsType[laterError](err); later {
		return f.replica.Unusable != ""
	}
	return errors.Is(err, errStart) && f.replica.StartFailed(err, f.cfg.Clock.Now(), f.cfg.Timing)
}

// isolated is what the server holds that restOnOwnData has isolated, and how it came there.
func (f *follower) isolated(ctx context.Context, v observation) *follow.Isolated {
	if v.data != role.DataPresent || f.memory.State().BelowFloor() && !v.server.IsStandby() {
		return &follow.Isolated{}
	}
	own, err := f.cfg.Postgres.Position(ctx)
	if err != nil {
		return &follow.Isolated{Err: fmt.Errorf("own position: %w", err)}
	}
	return &follow.Isolated{Own: own, Lineage: f.elector.Lineage(ctx, own)}
}

// ask makes the question part of what the node publishes: is its copy needed?
func (f *follower) ask(term followed) (err error) {
	if !f.hasAsked(term) {
		f.replica.Question, err = leadership.NewQuestion(term.ID, f.cfg.Rand)
	}
	return err
}

// hasAsked reports whether the question is one to the primary of this term.
func (f *follower) hasAsked(term followed) bool {
	return leadership.Asks(f.replica.Question, term.ID)
}

// rebuild makes the data a copy of the primary's, by rewind or clone. Before
// the first byte is changed the records are read again, and the local state
// says durably that the data is not to be trusted.
func (f *follower) rebuild(ctx context.Context, v observation, term followed, to follow.Pointed, plan follow.Plan) error {
	how := rejoin.Action(plan.Action)
	if refuse := f.cfg.Policy.Rebuild; refuse != nil && !f.ordered(v) {
		if why := refuse(rejoin.Plan{Action: how, Why: plan.Why}); why != "" {
			return saidError{fmt.Errorf("%s: the data is left as it is: %s", plan.Why, why)}
		}
	}
	if how == rejoin.Clone || !v.server.Ended() {
		f.drop(ctx, &f.publisher.alive)
	}
	now, err := f.askAgain(ctx, term)
	if err != nil {
		return err
	}
	if err := safeguard.Check(safeguard.Overwrite, f.facts(v, now, term)); err != nil {
		return err
	}
	if v.data == role.DataPresent {
		if err := f.server.stopWithin(ctx, f.cfg.Timing.TTL+f.cfg.Timing.ElectionTimeout); err != nil {
			return err
		}
	}
	if err := f.beginCopy(term, how); err != nil {
		return err
	}
	if how == rejoin.Clone && f.replica.Copies.Begin() {
		f.renewed()
	}
	source, from := sourceOf(term, to), to.Upstream
	if up, err := f.upstreamOf(v, plan.Source); plan.Source != "" && err == nil {
		source, from = plan.Source, up
	}
	level := slog.LevelInfo
	if f.replica.Copies.Failed > 0 {
		level = slog.LevelDebug
	}
	told := f.tellProgress(ctx, f.tellCopying(ctx, v, now, how, source))
	f.cfg.Logger.Log(ctx, level, "rebuilding", "how", string(how), "from", source, "term", term.ID, "why", plan.Why)
	var floor pg.Position
	err = f.cfg.Effects.Run("rejoin/"+string(how), func() (err error) {
		if how == rejoin.Rewind {
			floor, err = f.cfg.Postgres.Rewind(ctx, from)
		} else {
			floor, err = f.cfg.Postgres.Clone(ctx, from)
		}
		return err
	})
	told()
	if err == nil && from != to.Upstream && floor.Timeline != term.Timeline {
		err = fmt.Errorf("its copy ends on timeline %d, and that of term %d is %d", floor.Timeline, term.ID, term.Timeline)
	}
	f.tellRejoin(RejoinInfo{Term: term.ID, Action: string(how), From: source, Floor: floor, Err: err})
	if errors.Is(err, pg.ErrRewindImpossible) {
		f.replica.NoRewind = err.Error()
	}
	if err != nil {
		err = f.copyFailed(ctx, follow.Failure{
			How: plan.Action, Term: term.ID, From: source, Replaced: v.data == role.DataPresent, Err: fmt.Errorf("%s from %s: %w", how, source, err),
		})
		return errors.Join(err, f.abandonCopy(ctx, how))
	}
	if term.ID == 0 { // no commit waits for the data of a standby cluster
		floor = pg.Position{}
	}
	err = f.memory.Update(func(s *LocalState) {
		s.Copying, s.Floor, s.FloorTerm, s.Published, s.Strayed = false, floor, term.ID, pg.Position{}, 0
		s.Crashed, s.Ahead = pg.Position{}, false
	})
	if err != nil {
		return err
	}
	if term.ID != 0 {
		to.Upstream.Name = f.streamName()
	}
	f.setFollowing(to)
	f.dataReplaced(true)
	return f.startStandby(ctx, to.Upstream)
}

// askAgain reads the records for the last time before something is destroyed: the term is still the
// current one, no election is open, and no other agent has this node's name by now.
func (f *follower) askAgain(ctx context.Context, term followed) (record.Cluster, error) {
	records, err := f.readAgain(ctx)
	if err != nil {
		return records, err
	}
	if other, taken := f.namesake.otherOfName(records); taken {
		return records, fmt.Errorf("another agent runs under the name %s by now, at %s", other.Name, other.Value.ConnURL)
	}
	return records, stillInOffice(records, term)
}

func (e *env) readAgain(ctx context.Context) (record.Cluster, error) {
	asked, cancel := e.request(ctx, "reading the store")
	defer cancel()
	return ReadRecords(asked, e.cfg.Store, e.keys)
}

func stillInOffice(records record.Cluster, term followed) error {
	if term.ID == 0 {
		if !records.Follows() {
			return errors.New("the cluster follows no other one any more")
		}
		return nil
	}
	now, err := records.InOffice()
	if err == nil && now.ID != term.ID {
		err = fmt.Errorf("term %d has ended, the current one is %d", term.ID, now.ID)
	}
	return err
}

// beginCopy makes it durable that the data is about to change. A clone is a new
// incarnation, which has promised the highest election before it meets any
// primary; a rewind keeps the life.
func (f *follower) beginCopy(term followed, how rejoin.Action) error {
	incarnation := f.memory.State().Incarnation
	if how == rejoin.Clone {
		nonce, err := injected.Nonce(f.cfg.Rand)
		if err != nil {
			return err
		}
		incarnation = nonce[:8]
	}
	return f.cfg.Effects.Run("rejoin/begin", func() error {
		return f.memory.Update(func(s *LocalState) {
			s.SystemID, s.Creating = term.system, false
			if term.ID != 0 {
				s.Bind(term.ID, term.nonce)
			}
			s.Copying = true
			if s.Incarnation != incarnation {
				s.Incarnation, s.Published = incarnation, pg.Position{}
			}
		})
	})
}

// abandonCopy takes back beginCopy for a rewind that has failed before it
// changed anything: the data is what it was.
func (f *follower) abandonCopy(ctx context.Context, how rejoin.Action) error {
	if how != rejoin.Rewind {
		return nil
	}
	if _, err := f.cfg.Postgres.OnDisk(ctx); err != nil {
		return nil //nolint:nilerr // the data was changed: it stays marked, and is cloned
	}
	return f.memory.Update(func(s *LocalState) { s.Copying = false })
}

// takeUpData has the data count as there again.
func (f *follower) takeUpData(ctx context.Context) error {
	f.cfg.Logger.InfoContext(ctx, "clone not completed, using the old data again")
	return f.memory.Update(func(s *LocalState) { s.Copying = false })
}

func (f *follower) tellRejoin(info RejoinInfo) {
	if f.cfg.Events.Rejoin != nil {
		f.cfg.Events.Rejoin(info)
	}
}

// preserve keeps the data of a standby that is ahead of its primary from being overwritten. The data
// becomes a new incarnation, without a vote: the primary will write different WAL at the same
// positions, so an election could no longer compare the two.
func (f *follower) preserve(ctx context.Context, why string) error {
	incarnation, err := f.newIncarnation(ctx, errors.New(why))
	if err != nil {
		return err
	}
	return f.memory.Update(func(s *LocalState) {
		s.Begin(incarnation, 0, record.FailoverState{})
		s.Ahead = true
	})
}
