package pgctl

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

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/diagnose"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// Witness is the controller of a node that stores only WAL; see pg.FeatureWitness for its contract.
// It receives and serves WAL in this process, needs no PostgreSQL binaries, and works with every major
// version. Unlike a PostgreSQL server, it stops when it is closed.
//
// A Witness is safe for concurrent use.
type Witness struct {
	pg.Controller

	witness *witness
}

// witness implements pg.Controller for a Witness.
type witness struct {
	withoutData

	config WitnessConfig
	cfg    Config
	peers  *peers
	lock   *os.File // prevents other controllers from using StateDir

	maxSize, needed atomic.Uint64
	listings        datadir.Listings

	operation sync.Mutex // serializes the methods that change the server or its files

	mu         sync.Mutex // protects the fields below; never held while blocking
	server     *witnessServer
	ended      pg.Process
	generation uint64
	changed    chan struct{}      // closed when generation changes
	cancelCopy context.CancelFunc // interrupts the current clone
	sync       pg.SyncSetting
}

// NewWitness validates the configuration and returns a stopped witness. It creates Dir and
// StateDir.
func NewWitness(config WitnessConfig) (*Witness, error) {
	cfg, err := config.complete()
	if err != nil {
		return nil, err
	}
	stateDirErr := cfg.account.MakeDir(cfg.StateDir, 0o700)
	walDirErr := cfg.account.MakeDir(config.Dir, 0o700)
	if err := errors.Join(stateDirErr, walDirErr); err != nil {
		return nil, err
	}
	lock, err := process.Lock(filepath.Join(cfg.StateDir, "lock"), cfg.runner())
	if err != nil {
		return nil, fmt.Errorf("state directory %s: %w", cfg.StateDir, err)
	}
	w := &witness{
		config:     config,
		cfg:        cfg,
		peers:      newWitnessPeers(cfg),
		lock:       lock,
		listings:   datadir.Listings{Clock: cfg.Clock},
		ended:      pg.ProcessStopped,
		generation: 1,
		changed:    make(chan struct{}),
	}
	w.maxSize.Store(config.MaxWALSize)
	if state, err := walstore.ReadState(cfg.DataDir); err == nil && !state.Clean {
		w.ended = pg.ProcessCrashed
	}
	if err := w.peers.credentials.setPassword(cfg.ReplicationPassword); err != nil {
		return nil, errors.Join(err, process.Unlock(lock))
	}
	return &Witness{Controller: w, witness: w}, nil
}

// newWitnessPeers returns peers that use only the physical replication protocol. A witness may not
// run SQL, because SQL would give it access to tables and to the server's files.
func newWitnessPeers(cfg Config) *peers {
	b := &base{cfg: cfg, clock: cfg.Clock, log: cfg.Logger}
	return &peers{base: b, credentials: &credentials{base: b}, witness: true, noSQL: true}
}

// Close stops the witness and releases its resources.
func (w *Witness) Close() error { return w.witness.close() }

func (w *witness) close() error {
	err := w.Stop(context.Background(), pg.StopFast)
	w.peers.remote.Close()
	w.operation.Lock()
	defer w.operation.Unlock()
	if w.lock != nil {
		err = errors.Join(err, process.Unlock(w.lock))
		w.lock = nil
	}
	return err
}

// SetReplicationPassword changes the password of the replication role. The previous password
// remains valid until another server has accepted the new one.
func (w *Witness) SetReplicationPassword(password string) error {
	if password == "" && !w.witness.cfg.hasWitnessCertificate() || checkPassword(password) != nil {
		return errPassword
	}
	return w.witness.peers.credentials.setPassword(password)
}

// SetMaxWALSize changes WitnessConfig.MaxWALSize.
func (w *Witness) SetMaxWALSize(size uint64) { w.witness.maxSize.Store(size) }

// Supports implements pg.Controller.
func (*witness) Supports(feature pg.Feature) bool {
	return slices.Contains([]pg.Feature{pg.FeatureWitness, pg.FeatureProbe, pg.FeatureCheckStream, pg.FeatureAccess}, feature)
}

// KeepWAL implements pg.Controller.
func (w *witness) KeepWAL(_ context.Context, from pg.LSN) { w.needed.Store(uint64(from)) }

func (w *witness) running() *witnessServer {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.server
}

// setServer records that the server has started, or that it has ended if server is nil.
func (w *witness) setServer(server *witnessServer, ended pg.Process) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.server = server
	w.ended = ended
	w.generation++
	close(w.changed)
	w.changed = make(chan struct{})
}

// Status implements pg.Controller.
func (w *witness) Status(context.Context) (pg.Status, error) {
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
	status.Files = host.BirthTime(walstore.WALDir(w.cfg.DataDir))
	if server != nil {
		server.describe(&status)
		status.AnsweredAt = w.cfg.Clock.Now()
		status.Sync = sync
	}
	return status, nil
}

// WaitChange implements pg.Controller.
func (w *witness) WaitChange(ctx context.Context, seen uint64) (uint64, error) {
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
func (w *witness) OnDisk(context.Context) (pg.OnDisk, error) {
	kept, err := host.Exists(w.path(witnessPrevious))
	if err != nil {
		return pg.OnDisk{}, err
	}
	state, err := walstore.ReadState(w.cfg.DataDir)
	if errors.Is(err, pg.ErrNoData) && kept { // CloneBeside was interrupted between its renames
		state, err = walstore.ReadState(w.path(witnessPrevious))
	}
	if err != nil {
		return pg.OnDisk{}, fmt.Errorf("could not read the WAL of the witness in %s: %w", w.config.Dir, err)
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

func (w *witness) path(name string) string { return filepath.Join(w.config.Dir, name) }

// StartStandby implements pg.Controller. It returns pg.ErrCorrupt if the end of the WAL is damaged.
func (w *witness) StartStandby(ctx context.Context, up pg.Upstream) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	if w.lock == nil {
		return process.ErrClosed
	}
	if w.running() == nil {
		server, err := startWitnessServer(ctx, w)
		if err != nil {
			return fmt.Errorf("could not start the witness: %w", err)
		}
		w.setServer(server, pg.ProcessRunning)
	}
	return w.running().follow(up)
}

// Stop implements pg.Controller. Both modes flush the WAL.
func (w *witness) Stop(context.Context, pg.StopMode) error {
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
func (w *witness) stop() error {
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
func (w *witness) Follow(_ context.Context, up pg.Upstream) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	if server := w.running(); server != nil {
		return server.follow(up)
	}
	return pg.ErrNotRunning
}

// Fence implements pg.Controller.
func (w *witness) Fence(ctx context.Context) error { return w.StartStandby(ctx, pg.Upstream{}) }

// Position implements pg.Controller.
func (w *witness) Position(context.Context) (pg.Position, error) {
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
func (w *witness) Identify(ctx context.Context, up pg.Upstream) (pg.Remote, error) {
	remote, err := w.peers.identify(ctx, up)
	if err != nil {
		return pg.Remote{}, fmt.Errorf("could not identify the server at %s: %w", up.Address(), err)
	}
	return remote, nil
}

// CheckStream implements pg.Controller.
func (w *witness) CheckStream(ctx context.Context, up pg.Upstream, own pg.Position) error {
	if err := w.peers.checkStream(ctx, up, own); err != nil {
		return err
	}
	if server := w.running(); server != nil {
		return server.obstacle()
	}
	return nil
}

// Fingerprint implements pg.Controller.
func (w *witness) Fingerprint(_ context.Context, at pg.Position) (pg.Fingerprint, error) {
	return w.listings.Fingerprint(walstore.WALDir(w.cfg.DataDir), at)
}

// CompareWAL implements pg.Controller.
func (w *witness) CompareWAL(ctx context.Context, up pg.Upstream, f pg.Fingerprint) error {
	return w.peers.compareWAL(ctx, up, f)
}

// Ping implements pg.Controller.
func (w *witness) Ping(ctx context.Context, up pg.Upstream) error {
	return diagnose.Unresponsive(w.peers.tryRoles(ctx, up, false))
}

// TestTransfer implements pg.Controller.
func (w *witness) TestTransfer(ctx context.Context, up pg.Upstream) error {
	return w.peers.testTransfer(ctx, up)
}

// TryAccess implements pg.Controller. A witness is never rewound, so it tests only replication.
func (w *witness) TryAccess(ctx context.Context, up pg.Upstream, _ bool) error {
	return w.peers.tryAccess(ctx, up, "true", func(ctx context.Context, s *client.Session) error {
		return identifySystem(ctx, s, new(pg.Remote))
	})
}

// SetSync implements pg.Controller. The setting has no effect, as on any standby.
func (w *witness) SetSync(_ context.Context, setting pg.SyncSetting) error {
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
