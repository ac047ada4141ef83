package pgctl

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// Clone implements pg.Controller; see pg.FeatureWitness. It removes the old WAL first, to make room.
func (w *witness) Clone(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return w.clone(ctx, source, false)
}

// CloneBeside implements pg.Controller.
func (w *witness) CloneBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return w.clone(ctx, source, true)
}

func (w *witness) clone(ctx context.Context, source pg.Upstream, keep bool) (minRecovery pg.Position, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.operation.Lock()
	defer w.operation.Unlock()
	w.mu.Lock()
	w.cancelCopy = cancel
	w.mu.Unlock()
	switch kept, err := host.Exists(w.path(witnessPrevious)); {
	case err != nil:
		return minRecovery, err
	case kept:
		return minRecovery, errors.New("the previous WAL is still retained; restore or discard it first")
	case !keep && w.running() != nil:
		return minRecovery, errors.New("the witness is running; stop it first")
	case !keep:
		if err := w.remove(witnessActive); err != nil {
			return minRecovery, err
		}
	}
	if minRecovery, err = w.copyWAL(ctx, source); err != nil {
		return minRecovery, errors.Join(fmt.Errorf("could not copy WAL from %s: %w", source.Address(), err), w.remove(witnessNew))
	}
	if keep {
		_ = w.stop() // damaged WAL is retained as it is
		if err := w.cfg.account.Rename(w.path(witnessActive), w.path(witnessPrevious)); err != nil {
			return minRecovery, err
		}
	}
	w.setServer(nil, pg.ProcessStopped) // an earlier crash concerned the old WAL
	return minRecovery, w.cfg.account.Rename(w.path(witnessNew), w.path(witnessActive))
}

// copyWAL creates a new store with the source's WAL up to its current position, which it returns.
func (w *witness) copyWAL(ctx context.Context, source pg.Upstream) (minRecovery pg.Position, err error) {
	if err := w.remove(witnessNew); err != nil {
		return minRecovery, err
	}
	remote, err := w.peers.openWAL(ctx, source)
	if err != nil {
		return minRecovery, err
	}
	defer remote.session.Close()
	start, err := w.firstSegment(ctx, remote)
	if err != nil {
		return minRecovery, err
	}
	store, err := walstore.Create(w.cfg.account, w.path(witnessNew), walstore.Origin{
		SystemID: remote.remote.SystemID, Version: remote.session.Conn.ParameterStatus("server_version"),
		SegmentSize: remote.geometry.Segment, PageSize: remote.geometry.Page,
	}, start, w.maxSize.Load)
	if err == nil {
		err = store.RoomUpTo(remote.remote.Flushed)
	}
	if err != nil {
		return minRecovery, err
	}
	minRecovery = pg.Position{Timeline: remote.remote.Lineage.Timeline, LSN: remote.remote.Flushed}
	receiver := &walReceiver{
		peers: w.peers,
		store: store,
		up:    pg.Upstream{Host: source.Host, Port: source.Port, Name: "pghad copy"},
		until: minRecovery.LSN,
	}
	err = receiver.run(ctx)
	if errors.Is(err, errCopied) {
		err = nil // If the store has failed, Close returns that error.
	}
	return minRecovery, errors.Join(err, store.Close())
}

// firstSegment returns the start of the oldest WAL that the other nodes need and the source still
// has.
func (w *witness) firstSegment(ctx context.Context, source *remoteWAL) (start pg.LSN, err error) {
	// The search can take many requests, so each has its own timeout.
	request := func() (context.Context, context.CancelFunc) {
		return timectx.With(ctx, w.cfg.Clock, w.cfg.StreamTimeout, "check for available WAL")
	}
	lineage := &source.remote.Lineage
	size := pg.LSN(source.geometry.Segment)
	end := source.remote.Flushed
	bounded, cancel := request()
	lineage.History, err = fetchHistory(bounded, source.session, source.address, lineage.Timeline)
	cancel()
	if err != nil {
		return 0, err
	}
	loadPage := func(address uint64) ([]byte, error) {
		bounded, cancel := request()
		defer cancel()
		from := pg.LSN(address)
		to := min(from+pg.LSN(source.geometry.Page), end)
		page, err := source.stream(bounded, from, max(to, from+wal.PageHeaderSize))
		if page == nil {
			return nil, err
		}
		return append(page, make([]byte, source.geometry.Page-uint64(len(page)))...), nil
	}
	// The copy starts where walstore.Store.Trim would cut.
	needed := min(pg.LSN(w.needed.Load()), end)
	record, err := (&wal.Reader{Geometry: source.geometry, LoadPage: loadPage}).SegmentOfRecord(needed)
	if err != nil {
		return 0, err
	}
	for start = end - end%size; (start+size > needed || start > record) && start > size; start -= size {
		if page, err := loadPage(uint64(start - size)); page == nil {
			return start, err
		}
	}
	return start, nil
}

// remove deletes a store. The rename makes that atomic, because a partial store would look damaged.
func (w *witness) remove(name string) error {
	path := w.path(name)
	trash := w.path(witnessNew)
	if exists, err := host.Exists(path); err != nil || !exists {
		return err
	}
	if path != trash {
		if err := w.remove(witnessNew); err != nil {
			return err
		}
		if err := w.cfg.account.Rename(path, trash); err != nil {
			return err
		}
	}
	return w.cfg.account.RemoveAll(trash)
}

// TakeBack implements pg.Controller.
func (w *witness) TakeBack(context.Context) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	if kept, err := host.Exists(w.path(witnessPrevious)); err != nil || !kept {
		return errors.Join(err, w.remove(witnessNew))
	}
	_ = w.stop() // the clone is discarded
	if err := w.remove(witnessActive); err != nil {
		return err
	}
	return w.cfg.account.Rename(w.path(witnessPrevious), w.path(witnessActive))
}

// GiveUp implements pg.Controller.
func (w *witness) GiveUp(context.Context) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	return w.remove(witnessPrevious)
}

// CanRetain implements pg.Controller. Retaining only renames a directory, so it needs no room.
func (w *witness) CanRetain(context.Context) error { return nil }

// Retain implements pg.Controller. If move is false, the files are shared by hard links, which is
// safe because a witness never overwrites its WAL.
func (w *witness) Retain(_ context.Context, label string, move bool) (string, error) {
	w.operation.Lock()
	defer w.operation.Unlock()
	if w.running() != nil {
		return "", errors.New("the witness is running; stop it first")
	}
	dir := w.path(witnessRetained + label)
	if exists, err := host.Exists(dir); err != nil || exists {
		return dir, err
	}
	if move {
		return dir, w.cfg.account.Rename(w.cfg.DataDir, dir)
	}
	if err := w.remove(witnessNew); err != nil {
		return "", err
	}
	if err := walstore.Link(w.cfg.account, w.path(witnessNew), w.cfg.DataDir); err != nil {
		return "", err
	}
	return dir, w.cfg.account.Rename(w.path(witnessNew), dir)
}
