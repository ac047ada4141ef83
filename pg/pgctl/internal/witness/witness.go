// Package witness implements pg.Controller for a node that stores only WAL. It receives the WAL into a
// walstore.Store, and serves it to standbys with a walserver.Server.
package witness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// Witness implements pg.Controller; see pg.FeatureWitness. It is safe for concurrent use.
type Witness struct {
	withoutData

	cfg    Config
	owner  host.User
	active string // the directory of the store in use
	peers  *peer.Client
	lock   *os.File // prevents other controllers from using StateDir

	maxSize, needed atomic.Uint64
	listings        datadir.Listings

	operation sync.Mutex // serializes the methods that change the server or its files

	mu         sync.Mutex // protects the fields below; never held while blocking
	server     *server
	ended      pg.Process
	generation uint64
	changed    chan struct{}      // closed when generation changes
	cancelCopy context.CancelFunc // interrupts the current clone
	sync       pg.SyncSetting
}

// New returns a stopped witness that has no password yet. Close releases the lock.
func New(cfg Config, lock *os.File) *Witness {
	w := &Witness{
		cfg:        cfg,
		owner:      cfg.Peers.Owner,
		active:     ActiveDir(cfg.Dir),
		peers:      peer.New(cfg.Peers),
		lock:       lock,
		listings:   datadir.Listings{Clock: cfg.Clock},
		ended:      pg.ProcessStopped,
		generation: 1,
		changed:    make(chan struct{}),
	}
	w.maxSize.Store(cfg.MaxWALSize)
	if state, err := walstore.ReadState(w.active); err == nil && !state.Clean {
		w.ended = pg.ProcessCrashed
	}
	return w
}

// SetPassword sets the password of the replication role.
func (w *Witness) SetPassword(password string) error { return w.peers.Passwords.Set(password) }

// SetMaxWALSize changes Config.MaxWALSize.
func (w *Witness) SetMaxWALSize(size uint64) { w.maxSize.Store(size) }

// Close stops the witness and releases its resources.
func (w *Witness) Close() error {
	err := w.Stop(context.Background(), pg.StopFast)
	w.peers.Close()
	w.operation.Lock()
	defer w.operation.Unlock()
	if w.lock != nil {
		err = errors.Join(err, process.Unlock(w.lock))
		w.lock = nil
	}
	return err
}

// Supports implements pg.Controller.
func (*Witness) Supports(feature pg.Feature) bool {
	return slices.Contains([]pg.Feature{pg.FeatureWitness, pg.FeatureProbe, pg.FeatureCheckStream, pg.FeatureAccess}, feature)
}

// KeepWAL implements pg.Controller.
func (w *Witness) KeepWAL(_ context.Context, from pg.LSN) { w.needed.Store(uint64(from)) }

func (w *Witness) running() *server {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.server
}

// setServer records that the server has started, or that it has ended if server is nil.
func (w *Witness) setServer(server *server, ended pg.Process) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.server = server
	w.ended = ended
	w.generation++
	close(w.changed)
	w.changed = make(chan struct{})
}

// Status implements pg.Controller.
func (w *Witness) Status(context.Context) (pg.Status, error) {
	sampled := w.cfg.Clock.Now()
	if server := w.running(); server != nil && server.store.Scan() != nil {
		w.operation.Lock()
		_ = w.stop() // stop logs the failure
		w.operation.Unlock()
	}
	w.mu.Lock()
	server := w.server
	status := pg.Status{SampledAt: sampled, Generation: w.generation, Process: w.ended, Health: pg.HealthDead}
	sync := w.sync
	w.mu.Unlock()
	status.Boot = host.Boot()
	status.Files = host.BirthTime(walstore.WALDir(w.active))
	if server != nil {
		server.describe(&status)
		status.AnsweredAt = w.cfg.Clock.Now()
		status.Sync = sync
	}
	return status, nil
}

// WaitChange implements pg.Controller.
func (w *Witness) WaitChange(ctx context.Context, seen uint64) (uint64, error) {
	for {
		w.mu.Lock()
		generation := w.generation
		changed := w.changed
		w.mu.Unlock()
		if generation != seen {
			return generation, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return generation, context.Cause(ctx)
		}
	}
}

// OnDisk implements pg.Controller.
func (w *Witness) OnDisk(context.Context) (pg.OnDisk, error) {
	kept, err := host.Exists(w.path(previousStore))
	if err != nil {
		return pg.OnDisk{}, err
	}
	state, err := walstore.ReadState(w.active)
	if errors.Is(err, pg.ErrNoData) && kept { // CloneBeside was interrupted between its renames
		state, err = walstore.ReadState(w.path(previousStore))
	}
	if err != nil {
		return pg.OnDisk{}, fmt.Errorf("could not read the WAL of the witness in %s: %w", w.cfg.Dir, err)
	}
	major, _, _ := strings.Cut(state.Version, ".")
	disk := pg.OnDisk{
		SystemID: state.SystemID,
		Version:  major,
		Clean:    state.Clean,
		State:    "in archive recovery",
		Standby:  true,
		Timeline: state.Timeline,
		Kept:     kept,
	}
	if state.Clean {
		disk.State = "shut down in recovery"
	}
	return disk, nil
}

func (w *Witness) path(name string) string { return filepath.Join(w.cfg.Dir, name) }

// StartStandby implements pg.Controller. It returns pg.ErrCorrupt if the end of the WAL is damaged.
func (w *Witness) StartStandby(ctx context.Context, up pg.Upstream) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	if w.lock == nil {
		return process.ErrClosed
	}
	if w.running() == nil {
		server, err := startServer(ctx, w)
		if err != nil {
			return fmt.Errorf("could not start the witness: %w", err)
		}
		w.setServer(server, pg.ProcessRunning)
	}
	return w.running().follow(up)
}

// Stop implements pg.Controller. Both modes flush the WAL.
func (w *Witness) Stop(context.Context, pg.StopMode) error {
	w.mu.Lock()
	if w.cancelCopy != nil {
		w.cancelCopy()
	}
	w.mu.Unlock()
	w.operation.Lock()
	defer w.operation.Unlock()
	_ = w.stop() // the server has stopped either way, and Status reports a crash
	return nil
}

// stop returns an error if the position could not be saved. The caller holds the operation lock.
func (w *Witness) stop() error {
	server := w.running()
	if server == nil {
		return nil
	}
	ended := pg.ProcessStopped
	err := server.stop()
	if err != nil {
		ended = pg.ProcessCrashed
		w.cfg.Logger.Error("the witness has stopped because it cannot use its WAL", "error", err)
	}
	w.setServer(nil, ended)
	return err
}

// Follow implements pg.Controller.
func (w *Witness) Follow(_ context.Context, up pg.Upstream) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	if server := w.running(); server != nil {
		return server.follow(up)
	}
	return pg.ErrNotRunning
}

// Fence implements pg.Controller.
func (w *Witness) Fence(ctx context.Context) error { return w.StartStandby(ctx, pg.Upstream{}) }

// Position implements pg.Controller.
func (w *Witness) Position(context.Context) (pg.Position, error) {
	w.operation.Lock()
	defer w.operation.Unlock()
	server := w.running()
	if server == nil || !server.upstream().IsZero() {
		return pg.Position{}, pg.ErrNotFenced
	}
	if err := server.store.Scan(); err != nil {
		return pg.Position{}, err
	}
	return server.store.Snapshot().Position(), nil
}

// Identify implements pg.Controller.
func (w *Witness) Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) {
	remote, err := w.peers.Identify(ctx, up)
	if err != nil {
		return pg.Remote{}, fmt.Errorf("could not identify the server at %s: %w", up.Address(), err)
	}
	return remote, nil
}

// CheckStream implements pg.Controller.
func (w *Witness) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if err := w.peers.CheckStream(ctx, up, own); err != nil {
		return err
	}
	if server := w.running(); server != nil {
		return server.obstacle()
	}
	return nil
}

// Fingerprint implements pg.Controller.
func (w *Witness) Fingerprint(_ context.Context, at pg.Position) (pg.Fingerprint, error) {
	return w.listings.Fingerprint(walstore.WALDir(w.active), at)
}

// CompareWAL implements pg.Controller.
func (w *Witness) CompareWAL(ctx context.Context, up pg.Upstream, f pg.Fingerprint) error {
	return w.peers.CompareWAL(ctx, up, f)
}

// Ping implements pg.Controller.
func (w *Witness) Ping(ctx context.Context, up pg.Upstream) error {
	return diagnose.Unresponsive(w.peers.TryRoles(ctx, up, false))
}

// TestTransfer implements pg.Controller.
func (w *Witness) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return w.peers.TestTransfer(ctx, up)
}

// TryAccess implements pg.Controller. A witness is never rewound, so it tests only replication.
func (w *Witness) TryAccess(ctx context.Context, up pg.Upstream, _ bool) error {
	return w.peers.TryReplication(ctx, up)
}

// SetSync implements pg.Controller. The setting has no effect, as on any standby.
func (w *Witness) SetSync(_ context.Context, setting pg.SyncSetting) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sync = setting
	return nil
}

// withoutData implements the methods of pg.Controller that need data files.
type withoutData struct{ pg.Unsupported }

var errNoDataFiles = fmt.Errorf("%w: a witness stores only WAL", pg.ErrUnsupported)

func (withoutData) Init(context.Context) error                   { return errNoDataFiles }
func (withoutData) SelfCheck(context.Context) error              { return errNoDataFiles }
func (withoutData) DropSenders(context.Context) error            { return errNoDataFiles }
func (withoutData) Checkpoint(context.Context) error             { return errNoDataFiles }
func (withoutData) KeepAccess(context.Context) error             { return errNoDataFiles }
func (withoutData) OpenGate(context.Context) error               { return errNoDataFiles }
func (withoutData) CloseGate(context.Context) error              { return errNoDataFiles }
func (withoutData) EnsureSlots(context.Context, []pg.Slot) error { return errNoDataFiles }

func (withoutData) SwitchSegment(context.Context) error { return errNoDataFiles }

func (withoutData) RecoveryEnd(context.Context) (pg.Position, error) {
	return pg.Position{}, errNoDataFiles
}

func (withoutData) StandbyEnd(context.Context, pg.Upstream) (pg.Position, error) {
	return pg.Position{}, errNoDataFiles
}

func (withoutData) StartPrimary(context.Context, pg.Warrant, pg.SyncSetting) error {
	return errNoDataFiles
}

func (withoutData) SyncView(context.Context) (pg.SyncView, error) {
	return pg.SyncView{}, errNoDataFiles
}

func (withoutData) Yield(context.Context, string) (pg.Position, error) {
	return pg.Position{}, errNoDataFiles
}

func (withoutData) Promote(context.Context, pg.Warrant, pg.Timeline, pg.Position) (pg.Promotion, error) {
	return pg.Promotion{}, errNoDataFiles
}

func (withoutData) Rewind(context.Context, pg.Upstream) (pg.Position, error) {
	return pg.Position{}, errors.Join(pg.ErrRewindImpossible, errNoDataFiles)
}
