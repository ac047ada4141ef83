package journal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/localstate"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/procfs"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// lockFile is the file in the state directory that Node.Lock locks.
const lockFile = "succession.lock"

// stateFile returns a JSON file in the state directory. These files record which data is current,
// so a node that has lost one may retire or return to the wrong data.
func stateFile[T any](cfg *config.Config, name string) host.StateFile[T] {
	return host.StateFile[T]{
		Path:   filepath.Join(cfg.Postgres.StateDir, name),
		Remedy: "restore its content, because it records the state of an upgrade or restore",
	}
}

// workFile exists while a replacement is in progress.
func workFile(cfg *config.Config) host.StateFile[Work] {
	return stateFile[Work](cfg, "succession.json")
}

// generationFile records the generation of the node's data.
func generationFile(cfg *config.Config) host.StateFile[safeguard.Marker] {
	return stateFile[safeguard.Marker](cfg, "generation.json")
}

// ErrBusy indicates that another process holds the lock of the node.
var ErrBusy = errors.New("another pghad process is replacing the data of this node")

// Node gives access to the data directory and the retired data of the local node.
type Node struct {
	// Effects lets a test interrupt a replacement before and after each step.
	Effects host.Effects

	cfg    *config.Config
	data   localData
	keeper *former.Keeper // nil on a witness, which follows replacements but never makes one
	logger *slog.Logger
	open   func(major int) (Server, error)
	lock   *os.File
}

// Server is the part of a pgctl.Controller that prepares new data.
type Server interface {
	Adopt(ctx context.Context, configFile string) error
	Restore(ctx context.Context, backup pitr.Backup) error
	Close() error
}

// localData provides the operations for following a data replacement on another node. It is a
// *former.Keeper, or the WAL of a witness.
type localData interface {
	Inspect() (former.Found, error)
	SetAside(d former.Data) error
	List() ([]former.Data, error)
	Delete() error
}

// Open is New followed by Lock.
func Open(cfg *config.Config, logger *slog.Logger, open func(major int) (Server, error)) (*Node, error) {
	n, err := New(cfg, logger, open)
	if err != nil {
		return nil, err
	}
	return n, n.Lock()
}

// New returns a Node that may only be used for reading until Lock has succeeded. The open function
// creates a controller for the data that is in the data directory at the time of the call. Unless
// major is 0, it prefers the binaries of that version.
func New(cfg *config.Config, logger *slog.Logger, open func(major int) (Server, error)) (*Node, error) {
	if cfg.Witness.Enabled {
		return &Node{cfg: cfg, data: witnessWAL{cfg}, logger: logger}, nil
	}
	p := cfg.Postgres
	keeper, err := former.New(former.Config{DataDir: p.DataDir, StateDir: p.StateDir, User: p.OSUser, Logger: logger})
	if err != nil {
		return nil, fmt.Errorf("could not inspect retired data: %w", err)
	}
	return &Node{cfg: cfg, data: keeper, keeper: keeper, logger: logger, open: open}, nil
}

// Reconfigure replaces the arguments of New. The node's directories must be the same.
func (n *Node) Reconfigure(cfg *config.Config, open func(major int) (Server, error)) {
	n.cfg = cfg
	n.open = open
}

// Lock locks the node until Close. It fails with ErrBusy instead of waiting.
func (n *Node) Lock() error {
	if err := os.MkdirAll(n.cfg.Postgres.StateDir, 0o755); err != nil { //nolint:gosec // PostgreSQL's user must be able to traverse it
		return fmt.Errorf("could not create the state directory: %w", err)
	}
	lock, err := os.OpenFile(filepath.Join(n.cfg.Postgres.StateDir, lockFile), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("could not lock the state directory: %w", err)
	}
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return errors.Join(ErrBusy, lock.Close())
	}
	n.lock = lock
	return nil
}

// Close releases the lock, if the node holds it.
func (n *Node) Close() { _ = n.lock.Close() }

// Number returns the generation of the node's data, which is 0 before the first replacement.
func (n *Node) Number() (uint64, error) {
	marker, _, err := generationFile(n.cfg).Read()
	return marker.Number, err
}

// Former describes retired data.
type Former = former.Data

// NewDir returns a path alongside the data directory in which new data can be built.
func (n *Node) NewDir() (string, error) {
	return n.keeper.NewDir()
}

// NewWALDir returns a path on the node's WAL volume for the WAL of new data, or "" if it has none.
func (n *Node) NewWALDir() (string, error) { return n.keeper.NewWALDir() }

// Unarchived returns the WAL files of retired data that the archive needs.
func (n *Node) Unarchived() ([]string, error) {
	if n.keeper == nil || n.cfg.Postgres.Archive.Command == "" {
		return nil, nil
	}
	return n.keeper.Unarchived()
}

// Archive archives the files that Unarchived returns. It needs no lock.
func (n *Node) Archive(ctx context.Context) error {
	return n.keeper.Archive(ctx, n.cfg.Postgres.Archive.Command, n.cfg.Backup.RestoreCommand)
}

// setAside retires the data. Only the last primary archives its remaining WAL, because the WAL of an
// earlier one may not be part of the cluster's history.
func (n *Node) setAside(d Former, lastPrimary string, end pg.LSN) error {
	defer n.Effects.Begin("retire")()
	if lastPrimary == n.cfg.Node && n.keeper != nil {
		return n.keeper.SetAsidePrimary(d, end)
	}
	return n.data.SetAside(d)
}

// HasReflinks reports whether the file system of the data directory can clone files.
func (n *Node) HasReflinks() bool { return n.keeper.CanShare(Former{Dir: n.cfg.Postgres.DataDir}) }

// facts collects the inputs for a decision of package safeguard.
func (n *Node) facts(now stored.Cluster) (safeguard.Facts, error) {
	f := safeguard.Facts{Node: n.cfg.Node, Records: now}
	disk, err := ha.FileDisk(n.cfg.Postgres.StateDir)
	if err != nil {
		return f, err
	}
	if f.State, err = disk.Load(); err != nil {
		return f, err
	}
	if f.Marker, f.HasMarker, err = generationFile(n.cfg).Read(); err != nil {
		return f, err
	}
	unarchived, err := n.Unarchived()
	f.Unarchived = err != nil || len(unarchived) > 0
	work, _, err := n.Work()
	f.Replacing = work.Replacement.Member.Incarnation
	// Unreadable data counts as present.
	found, unreadable := n.data.Inspect()
	absent := errors.Is(unreadable, pg.ErrNoData) || errors.Is(unreadable, pg.ErrIncompleteCopy)
	f.Data = safeguard.Data{Present: !absent, SystemID: found.SystemID}
	return f, err
}

// saveState overwrites the agent's state. The agent must not be running.
func (n *Node) saveState(state localstate.LocalState) error {
	defer n.Effects.Begin("save state")()
	disk, err := ha.FileDisk(n.cfg.Postgres.StateDir)
	if err != nil {
		return err
	}
	return disk.Save(state)
}

// stopTimeout is how long a fast shutdown may last while its checkpoint makes no progress. A primary
// also sends its remaining WAL to the standbys, which can take minutes.
const stopTimeout = 10 * time.Minute

// Stop performs a fast shutdown of PostgreSQL, if it is running, and waits until it has exited.
func (n *Node) Stop(ctx context.Context) error {
	if n.cfg.Witness.Enabled {
		return nil
	}
	return n.stop(ctx, n.cfg.Postgres.DataDir)
}

func (n *Node) stop(ctx context.Context, dir string) error {
	defer n.Effects.Begin("stop " + filepath.Base(dir))()
	progress := func() uint64 { return checkpointerWork(dir) }
	ctx, cancel := timectx.WhileAdvancing(ctx, clock.New(), stopTimeout, "the shutdown", progress)
	defer cancel()
	find := func() (int, error) { return process.Running(dir) }
	return process.StopServer(ctx, n.logger, syscall.SIGINT, find)
}

// checkpointerWork returns a value that changes while a server's checkpoint advances.
func checkpointerWork(dataDir string) (work uint64) {
	postmaster, _ := process.Running(dataDir) // StopServer reports an error.
	for _, p := range procfs.All() {
		if p.Parent != postmaster {
			continue
		}
		if title := strings.Join(procfs.Arguments(p.PID), " "); strings.Contains(title, ": checkpointer") {
			work += procfs.Work(p.PID)
		}
	}
	return work
}
