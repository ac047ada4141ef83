package syncrep

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// Server is the part of the local server that a Keeper needs. pg/pgremote.Server implements it.
type Server interface {
	pg.SyncSetter
	// Started returns the postmaster's start time.
	Started(ctx context.Context) (time.Time, error)
}

// QuorumReport describes what a Keeper observed and did in one step.
type QuorumReport = ha.QuorumReport

// ErrNotRecordedPrimary indicates that the record names another primary.
var ErrNotRecordedPrimary = ha.ErrNotRecordedPrimary

// KeeperConfig configures a Keeper. Store, Keys, Postgres, Self and Standbys are required.
type KeeperConfig struct {
	Store    dcs.Store
	Keys     record.Keys // the location of the record
	Postgres Server      // the local server
	// Self is the name of the local server, and Standbys lists all other servers that may count
	// toward the quorum. Each must stream with its name as application_name. A name has the form
	// "node.incarnation". A re-cloned server needs a new incarnation, because it no longer has the
	// commits that it acknowledged.
	Self     string
	Standbys []string
	// PlainNames allows names without an incarnation, such as node2 or db2.example.com, as repmgr
	// and Patroni use them. With this option, stop a standby for longer than RemovalDelay before
	// re-cloning it. Otherwise the Keeper cannot detect that the standby no longer has the commits
	// that it acknowledged.
	PlainNames bool

	RemovalDelay time.Duration // how long a standby may be down before it is removed; defaults to that of ha.Timing
	Clock        clock.Clock   // defaults to the real clock
	Logger       *slog.Logger  // if nil, nothing is logged
	// OnReport, if not nil, is called from Run's goroutine after each check of the server.
	OnReport func(QuorumReport, error)
}

// Keeper maintains synchronous replication and its record for a cluster in which another program
// chooses the primary. Run one Keeper for each server, and call:
//
//   - Run while the server is the primary. The first call creates the record.
//   - Prepare before the server is promoted. It refuses if another server must be promoted instead,
//     and otherwise ensures that the new primary does not acknowledge commits by itself.
//   - Promoted after the promotion, to record the new primary.
type Keeper struct {
	cfg  KeeperConfig
	self quorum.Member
	all  []quorum.Member
}

// NewKeeper validates cfg and returns a Keeper. It performs no I/O.
func NewKeeper(cfg KeeperConfig) (*Keeper, error) {
	if cfg.Store == nil || cfg.Postgres == nil || cfg.Keys == (record.Keys{}) || cfg.Self == "" {
		return nil, fmt.Errorf("quorum keeper: Store, Keys, Postgres and Self are required: %w", dcs.ErrInvalid)
	}
	if cfg.Clock == nil {
		cfg.Clock = clock.New()
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	k := &Keeper{cfg: cfg}
	for _, name := range append([]string{cfg.Self}, cfg.Standbys...) {
		m, err := quorum.ParseMember(name)
		if cfg.PlainNames {
			m = plain(name)
			err = nil
		}
		if err != nil {
			return nil, fmt.Errorf("quorum keeper: %w; or set PlainNames: %w", err, dcs.ErrInvalid)
		}
		if !slices.Contains(k.all, m) {
			k.all = append(k.all, m)
		}
	}
	k.self = k.all[0]
	if cfg.PlainNames {
		k.cfg.Postgres = plainNames{cfg.Postgres, k.all}
	}
	return k, nil
}

// lockMethod is a method of lock.Locker that runs a function while holding a lock.
type lockMethod func(
	l *lock.Locker, ctx context.Context, key string, value []byte, work func(context.Context, *lock.Lease) error,
) error

// withLock runs work while holding the lock that ensures that only one Keeper writes the record.
func (k *Keeper) withLock(ctx context.Context, hold lockMethod, work func(context.Context, *lock.Lease) error) error {
	locker, err := lock.NewLocker(lock.LockerConfig{Store: k.cfg.Store, Clock: k.cfg.Clock, Logger: k.cfg.Logger})
	if err != nil {
		return err
	}
	err = hold(locker, ctx, k.cfg.Keys.Leader(), []byte(k.self.Node), work)
	return errors.Join(err, locker.Close(context.WithoutCancel(ctx)))
}

// Run maintains the quorum until ctx is done, and then returns its cause. It waits while another
// Keeper is running. Without the lock or the store, the current setting remains in effect. Run
// returns [ErrNotRecordedPrimary] if another server is the recorded primary; see Promoted. If there
// is no record yet, it records the local server, which must be a primary.
func (k *Keeper) Run(ctx context.Context) error { return k.withLock(ctx, (*lock.Locker).Run, k.keep) }

func (k *Keeper) keep(ctx context.Context, lease *lock.Lease) error {
	tracker, err := ha.NewQuorumTracker(ha.QuorumTrackerConfig{
		Store:        k.cfg.Store,
		Keys:         k.cfg.Keys,
		Postgres:     k.cfg.Postgres,
		Self:         k.self,
		RemovalDelay: k.cfg.RemovalDelay,
		Clock:        k.cfg.Clock,
		Logger:       k.cfg.Logger,
	})
	if err != nil {
		return err
	}
	defer tracker.Close()
	var started time.Time
	for ctx.Err() == nil {
		report, err := k.step(ctx, lease, tracker, &started)
		if errors.Is(err, ha.ErrNoQuorumRecord) {
			err = k.write(ctx, lease, record.Rec[stored.Quorum]{})
		}
		if k.cfg.OnReport != nil {
			k.cfg.OnReport(report, err)
		}
		if errors.Is(err, ErrNotRecordedPrimary) || errors.Is(err, errStandby) {
			return err
		}
		pause := timing.DefaultObserve
		if err == nil && report.Step.Kind != quorum.None {
			pause = shortPause
		}
		_ = timectx.Sleep(ctx, k.cfg.Clock, pause)
	}
	return context.Cause(ctx)
}

// shortPause is the interval between steps while a change is in progress.
const shortPause = 50 * time.Millisecond

// step reads the tracker's input and runs the tracker.
func (k *Keeper) step(ctx context.Context, lease *lock.Lease, tracker *ha.QuorumTracker, started *time.Time) (QuorumReport, error) {
	seen, err := tracker.Observe(ctx)
	if err != nil {
		return QuorumReport{}, err
	}
	// The standbys have no agents that could hold quorum/members/<name>, so each may count while it
	// streams.
	seen.Replicas = nil
	for _, m := range k.all[1:] {
		seen.Replicas = append(seen.Replicas, ha.Replica{Member: m})
	}
	now, err := k.cfg.Postgres.Started(ctx)
	if err != nil {
		return QuorumReport{}, err
	}
	if !now.Equal(*started) { // a restart invalidates what was proven about the walsenders
		*started = now
		tracker.Forget()
	}
	return tracker.Step(ctx, lease, seen)
}

var errStandby = errors.New("is a standby; promote it first")

// write makes this server the recorded primary. The new record claims no copies on other servers,
// so it is correct for any value of synchronous_standby_names. The first record keeps that value until
// a standby has been added.
func (k *Keeper) write(ctx context.Context, lease *lock.Lease, before record.Rec[stored.Quorum]) error {
	view, err := k.cfg.Postgres.SyncView(ctx)
	if err != nil {
		return err
	}
	if view.Flush == 0 {
		return fmt.Errorf("%s %w", k.cfg.Self, errStandby)
	}
	config := before.Value.Alone(k.self)
	if !before.Exists() {
		config = quorum.Config{Mode: quorum.ModeQuorum, Primary: k.self, Inherited: view.Setting.String()}
	}
	key := k.cfg.Keys.Quorum()
	_, err = k.cfg.Store.Commit(ctx, dcs.Txn{
		If:   []dcs.Guard{lease.Guard(), before.Guard(key)},
		Then: []dcs.Op{{Key: key, Value: stored.Encode(before.Value.Next(rand.Text(), config))}},
	})
	if err != nil {
		return fmt.Errorf("could not record the primary %s: %w", k.cfg.Self, err)
	}
	return nil
}

// recorded reads the quorum record.
func (k *Keeper) recorded(ctx context.Context) (rec record.Rec[stored.Quorum], err error) {
	kv, err := k.cfg.Store.Get(ctx, k.cfg.Keys.Quorum())
	if errors.Is(err, dcs.ErrNotFound) {
		return rec, ha.ErrNoQuorumRecord
	}
	if err != nil {
		return rec, err
	}
	rec.Value, err = stored.Decode[stored.Quorum](kv.Key, kv.Value)
	rec.Revision = kv.Revision
	return rec, err
}

// ErrNotCounted indicates that a server may lack acknowledged commits.
var ErrNotCounted = errors.New("this server may lack acknowledged commits")

// Prepare must be called on a standby before another program promotes it. It returns
// [ErrNotCounted] if the record does not guarantee that the standby has the acknowledged commits.
// In that case, disconnect all servers that the error names from the old primary, and promote the
// one that has received the most WAL. If Prepare returns nil, the server will not acknowledge
// commits by itself after its promotion.
func (k *Keeper) Prepare(ctx context.Context) error {
	rec, err := k.recorded(ctx)
	if err != nil {
		return err
	}
	if !rec.Value.InD(k.self) {
		return fmt.Errorf("%w: %s is not one of %v", ErrNotCounted, k.cfg.Self, rec.Value.D())
	}
	next := rec.Value.After(k.self)
	if len(next.Members) > 0 {
		next.K = max(next.K, 1)
	}
	return k.cfg.Postgres.SetSync(ctx, next.PrimarySetting(false))
}

// Promoted must be called after another program has promoted this server and the former primary can
// no longer write. It records this server as the primary without members, which Run then adds. It
// waits until the former primary's Keeper has released its lock or the lock has expired.
func (k *Keeper) Promoted(ctx context.Context) error {
	return k.withLock(ctx, (*lock.Locker).Hold, func(ctx context.Context, lease *lock.Lease) error {
		rec, err := k.recorded(ctx)
		switch {
		case err != nil && !errors.Is(err, ha.ErrNoQuorumRecord):
			return err
		case rec.Exists() && rec.Value.Primary == k.self:
			return nil
		}
		return k.write(ctx, lease, rec)
	})
}
