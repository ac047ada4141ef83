package ha

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/ha/role"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// bootstrap creates the cluster. It initializes a new data directory or adopts the existing one,
// and then writes all records and acquires the leader lock in one transaction, which requires that
// none of them exist. If another node was faster, newly initialized data is empty and is replaced
// by a clone. Existing data is kept: it either belongs to a different cluster or rejoins its own.
func (l *leader) bootstrap(ctx context.Context, v observation) (time.Duration, error) {
	if v.data == role.DataPresent && !v.server.Ended() {
		return 0, l.server.stop(ctx, pg.StopFast)
	}
	switch {
	case l.cfg.Existing:
		if err := l.adoptData(ctx); err != nil {
			return 0, err
		}
	case v.data != role.DataPresent:
		return 0, l.initData(ctx)
	}
	self, timeline := l.self(), max(1, v.disk.Timeline)
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return 0, err
	}
	recorded := quorum.Config{Mode: l.cfg.Mode, Primary: self}
	term := record.Term{ID: 1, Primary: l.cfg.Name, Timeline: timeline, At: l.cfg.Wall().UTC().Format(time.RFC3339), Cause: record.CauseCreated, Origin: nonce}
	state := record.FailoverState{
		Format: record.Format, ID: 1, Nonce: nonce, Phase: record.PhaseTaken, Manager: l.cfg.Name,
		Electorate: []quorum.Member{self}, Winner: self, Reason: "the cluster was created",
	}
	txn := dcs.Txn{Then: []dcs.Op{
		{Key: l.keys.Initialize(), Value: []byte(v.disk.SystemID)},
		{Key: l.keys.Quorum(), Value: record.Encode(record.Quorum{Format: record.Format, Version: 1, Nonce: nonce, Config: recorded})},
		{Key: l.keys.FailoverState(), Value: record.Encode(state)},
		{Key: l.keys.History(), Value: record.Encode(record.History{term})},
		{Key: l.keys.Timeline(), Value: []byte(term.Timeline.String())},
		{Key: l.keys.CurrentPromotingHost(), Value: record.Encode(record.Promoting{Host: l.cfg.Name, Term: 1})},
	}}
	for _, op := range txn.Then {
		txn.If = append(txn.If, dcs.Guard{Key: op.Key, Absent: true})
	}
	var lease *lock.Lease
	asked, cancel := l.request(ctx, "creating the cluster records")
	defer cancel()
	err = l.cfg.Effects.Run("bootstrap/records", func() (err error) {
		lease, err = l.locker.TryAcquireWith(asked, l.keys.Leader(), []byte(l.cfg.Name), txn)
		return err
	})
	if errors.Is(err, dcs.ErrConflict) || errors.Is(err, lock.ErrHeld) {
		l.why = "another node created the cluster"
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("could not create the cluster records: %w", err)
	}
	err = l.memory.Update(func(s *LocalState) {
		s.SystemID, s.Creating = v.disk.SystemID, false
		s.Bind(state.ID, state.Nonce)
	})
	if err != nil {
		_ = lease.Release(ctx) // the cluster exists, so this node becomes the leader through an election
		return 0, err
	}
	l.cfg.Logger.InfoContext(ctx, "cluster created", "system", v.disk.SystemID)
	l.beginTerm(ctx, &Office{Term: 1, Nonce: nonce, Lease: lease, Timeline: timeline, Recorded: recorded})
	return 0, nil
}

// adoptData takes over an existing data directory. Unlike initData, it does not mark the data as
// disposable.
func (l *leader) adoptData(ctx context.Context) error {
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	err = l.memory.Update(func(s *LocalState) {
		if s.Incarnation == "" {
			s.Incarnation = nonce[:8]
		}
	})
	if err != nil {
		return err
	}
	if err := l.cfg.Effects.Run("bootstrap/init", func() error { return l.cfg.Postgres.Init(ctx) }); err != nil {
		return fmt.Errorf("could not adopt the data directory: %w", err)
	}
	return nil
}

// initData initializes the data directory, with backoff after failures. Before it creates the data,
// it saves a marker that allows the data to be discarded.
func (l *leader) initData(ctx context.Context) error {
	if why := l.creating.Reason(l.cfg.Clock.Now()); why != "" {
		return backoffError(why)
	}
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	if err := l.memory.Update(func(s *LocalState) { s.Creating, s.Incarnation = true, nonce[:8] }); err != nil {
		return err
	}
	if err := l.cfg.Effects.Run("bootstrap/init", func() error { return l.cfg.Postgres.Init(ctx) }); err != nil {
		err = fmt.Errorf("could not initialize the data directory: %w", err)
		l.creating.Grow(err.Error(), l.cfg.Clock.Now(), l.cfg.Timing.Observe, maxBackoff*l.cfg.Timing.ElectionTimeout)
		return err
	}
	return nil
}
