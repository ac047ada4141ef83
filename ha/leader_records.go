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
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/defaults"
	"github.com/pghad/pghad/internal/leasing"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// bootstrap creates the cluster. It initializes a new data directory or adopts the existing one,
// and then writes all records and acquires the leader lock in one transaction, which requires that
// none of them exist. If another node was faster, newly initialized data is empty and is replaced
// by a clone. Existing data is kept: it either belongs to a different cluster or rejoins its own.
func (l *leader) bootstrap(ctx context.Context, hasData, running bool, disk pg.OnDisk) (outcome, error) {
	if hasData && running {
		return outcome{}, l.server.stopWithin(ctx, l.cfg.Timing.TTL+l.cfg.Timing.ElectionTimeout)
	}
	recorded := quorum.Config{Mode: l.cfg.Mode}
	switch {
	case l.cfg.Existing:
		former, err := l.adoptData(ctx)
		if err != nil {
			return outcome{}, err
		}
		recorded.Inherited = former.String()
	case !hasData:
		return outcome{}, l.initData(ctx)
	default:
		recorded.AwaitReplica = !l.cfg.SingleNode
	}
	self := l.self()
	recorded.Primary = self
	timeline := max(1, disk.Timeline)
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return outcome{}, err
	}
	term := stored.Term{
		ID:       1,
		Primary:  l.cfg.Name,
		Timeline: timeline,
		At:       l.cfg.Wall().UTC().Format(time.RFC3339),
		Cause:    stored.CauseCreated,
		Origin:   nonce,
	}
	state := stored.FailoverState{
		Format:     stored.Format,
		ID:         1,
		Nonce:      nonce,
		Phase:      stored.PhaseTaken,
		Manager:    l.cfg.Name,
		Electorate: []quorum.Member{self},
		Winner:     self,
		Reason:     "the cluster was created",
	}
	firstQuorum := stored.Quorum{Format: stored.Format, Version: 1, Nonce: nonce, Config: recorded}
	txn := dcs.Txn{Then: []dcs.Op{
		{Key: l.keys.Initialize(), Value: []byte(disk.SystemID)},
		{Key: l.keys.Quorum(), Value: stored.Encode(firstQuorum)},
		{Key: l.keys.FailoverState(), Value: stored.Encode(state)},
		{Key: l.keys.History(), Value: stored.Encode(stored.History{term})},
		{Key: l.keys.Timeline(), Value: []byte(term.Timeline.String())},
		{Key: l.keys.CurrentPromotingHost(), Value: stored.Encode(stored.Promoting{Host: l.cfg.Name, Term: 1})},
	}}
	for _, op := range txn.Then {
		txn.If = append(txn.If, dcs.Guard{Key: op.Key, Absent: true})
	}
	var lease *lock.Lease
	bounded, cancel := l.request(ctx, "creating the cluster records")
	defer cancel()
	err = l.cfg.Effects.run("bootstrap/records", func() (err error) {
		lease, err = l.locker.TryAcquireWith(bounded, l.keys.Leader(), []byte(l.cfg.Name), txn)
		return err
	})
	if errors.Is(err, dcs.ErrConflict) || errors.Is(err, lock.ErrHeld) {
		return outcome{why: "another node created the cluster"}, nil
	}
	if err != nil {
		return outcome{}, fmt.Errorf("could not create the cluster records: %w", err)
	}
	err = l.memory.Update(func(s *LocalState) {
		s.SystemID = disk.SystemID
		s.Creating = false
		s.Bind(state.ID, state.Nonce)
	})
	if err != nil {
		_ = lease.Release(ctx) // the cluster exists, so this node becomes the leader through an election
		return outcome{}, err
	}
	l.cfg.Logger.InfoContext(ctx, "cluster created", "system", disk.SystemID)
	l.beginTerm(ctx, &Office{Term: 1, Nonce: nonce, Lease: lease, Timeline: timeline, Recorded: recorded})
	return outcome{}, nil
}

// adoptData takes over an existing data directory, and returns the synchronous setting that its
// server had. Unlike initData, it does not mark the data as disposable.
func (l *leader) adoptData(ctx context.Context) (former pg.SyncSetting, err error) {
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return former, err
	}
	err = l.memory.Update(func(s *LocalState) {
		if s.Incarnation == "" {
			s.Incarnation = nonce[:8]
			s.Unproven = true // another node may create the cluster first
		}
	})
	if err != nil {
		return former, err
	}
	if err := l.cfg.Effects.run("bootstrap/init", func() error { return l.cfg.Postgres.Init(ctx) }); err != nil {
		return former, fmt.Errorf("could not adopt the data directory: %w", err)
	}
	disk, err := l.cfg.Postgres.OnDisk(ctx)
	if err != nil {
		return former, err
	}
	return pg.ParseSyncSetting(disk.FormerSync)
}

// initData initializes the data directory, with backoff after failures. Before it creates the data,
// it saves a marker that allows the data to be discarded.
func (l *leader) initData(ctx context.Context) error {
	if why := l.creating.Reason(l.cfg.Clock.Now()); why != "" {
		return backoffError(why)
	}
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	if err := l.memory.Update(func(s *LocalState) {
		s.Creating = true
		s.Incarnation = nonce[:8]
	}); err != nil {
		return err
	}
	if err := l.cfg.Effects.run("bootstrap/init", func() error { return l.cfg.Postgres.Init(ctx) }); err != nil {
		err = fmt.Errorf("could not initialize the data directory: %w", err)
		l.creating.Grow(err.Error(), l.cfg.Clock.Now(), l.cfg.Timing.Observe, maxBackoff*l.cfg.Timing.ElectionTimeout)
		return err
	}
	return nil
}

// damagedRecords returns the names of the records that only the leader writes and that were
// deleted, corrupted or reverted while this node has been the leader.
func (l *leader) damagedRecords(records Records) []string {
	if records.Follows() || !l.leads(records.Leader) {
		return nil
	}
	return l.knownRecords().DamagedRecords(records)
}

// knownRecords returns the content that the store records should have, according to the leader's
// own state.
func (l *leader) knownRecords() clusterstate.LeaderState {
	term := l.activeTerm
	recorded, _ := term.writeLease.Settled()
	return clusterstate.LeaderState{
		Self:     l.self(),
		Term:     term.Term,
		Nonce:    term.Nonce,
		Timeline: term.Timeline,
		Quorum:   recorded,
		Local:    l.memory.State(),
	}
}

// repairRecords rewrites the leader's records that were deleted, corrupted or reverted.
func (l *leader) repairRecords(ctx context.Context, records Records) error {
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	names := l.damagedRecords(records)
	txn, err := l.knownRecords().Repair(records, names, nonce)
	if err != nil {
		return err
	}
	if err := l.commitAsLeader(ctx, "records/mend", txn); err != nil {
		return err
	}
	l.cfg.Logger.WarnContext(ctx, "rewriting deleted or corrupt records", "records", names)
	return nil
}

// proposeRebuild returns the records that this node may rebuild without an operator. The store must
// have been emptied or restored, and this incarnation must be the recorded primary according to the
// records that the nodes have saved on disk. See clusterstate.ProposeRebuild for why the saved
// records include the newest quorum. No other node can be elected as long as all nodes ignore the
// stale store.
//
// If these conditions are not met, proposeRebuild returns an error with the reason. An operator has
// more options: declaring nodes lost, and rebuilding the records for a primary that is down.
func (l *leader) proposeRebuild(records Records) (clusterstate.Rebuild, error) {
	leader := records.Leader
	switch {
	case l.memory.State().Maintenance:
		return clusterstate.Rebuild{}, errors.New("the records are not rebuilt automatically in maintenance mode; run pghad rebuild-records")
	case leader.Held() && leader.Holder != l.cfg.Name:
		return clusterstate.Rebuild{}, fmt.Errorf("%s holds the leader lock based on an outdated copy of the store; if it does not release the lock, stop its agent so that the records can be rebuilt", leader.Holder)
	case l.activeTerm != nil && !l.mayReacquire():
		return clusterstate.Rebuild{}, errors.New("waiting for promises from the quorum members before rebuilding the records")
	}
	p, err := clusterstate.ProposeRebuild(records, nil)
	switch {
	case err != nil:
		return p, fmt.Errorf("cannot rebuild the records: %w", err)
	case p.Quorum.Primary != l.self():
		return p, fmt.Errorf("waiting for the recorded primary %s to rebuild the records; if it is down, run pghad rebuild-records", p.Quorum.Primary.Node)
	default:
		return p, nil
	}
}

// mayReacquire reports whether the write lease lasts long enough without the leader lock to rebuild
// the records and reacquire the lock. It cannot be extended in between, because members stop giving
// promises when they see a new election in the store.
func (l *leader) mayReacquire() bool {
	left, _ := l.activeTerm.writeLease.Lasts()
	needed := min(3*l.cfg.Timing.Request, leasing.LockerOf(l.locker).Timing().Window(l.cfg.Timing.TTL)*3/4)
	return l.activeTerm.writeLease.ValidWithoutLock() && left >= needed
}

// rebuildRecords writes the rebuilt records. Afterward this node resumes its leadership, or another
// node is elected.
func (l *leader) rebuildRecords(ctx context.Context, records Records) error {
	p, err := l.proposeRebuild(records)
	if err != nil {
		return fmt.Errorf("could not rebuild the records: %w", err)
	}
	nonce, err := defaults.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	p.Sign(l.cfg.Name, nonce, l.cfg.Wall().UTC().Format(time.RFC3339))
	bounded, cancel := l.request(ctx, "rebuilding the records")
	defer cancel()
	err = l.cfg.Effects.run("records/rebuild", func() error {
		_, err := l.cfg.Store.Commit(bounded, p.Txn(l.keys))
		return err
	})
	if err != nil {
		return fmt.Errorf("could not rebuild the records: %w", err)
	}
	l.cfg.Logger.WarnContext(ctx, "rebuilt the records from the nodes' copies because the store was emptied or restored",
		"quorum", p.Quorum.String(), "version", p.Quorum.Version, "election", p.Failover.ID, "heard", p.Said)
	return nil
}

// abandonStaleTerm abandons a term that this node obtained from a stale store and in which it has
// not accepted any client connections. The other nodes have the newer records.
func (l *leader) abandonStaleTerm(ctx context.Context, records Records) error {
	if err := l.withdrawQuorum(ctx, records.Quorum); err != nil {
		return err
	}
	begun, ok := records.History.Value.Promotion(l.activeTerm.Timeline)
	if ok && begun.ID == l.activeTerm.Term {
		if err := l.beginIncarnation(ctx, noTerm(records), begun.Timeline, fmt.Errorf("the node started timeline %d based on an outdated copy of the store", begun.Timeline)); err != nil {
			return err
		}
	}
	return l.memory.Update(func(s *LocalState) { s.Remembered = "" })
}

// withdrawQuorum deletes the quorum record that this node wrote based on a stale store. No commit
// was acknowledged under it, and it could be mistaken for a record that is newer than all of the
// nodes' saved copies.
func (l *leader) withdrawQuorum(ctx context.Context, written record.Rec[stored.Quorum]) error {
	if written.Value.Primary != l.self() {
		return nil
	}
	return l.commitAsLeader(ctx, "office/withdraw-quorum", dcs.Txn{
		If:   []dcs.Guard{written.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Delete: true}},
	})
}
