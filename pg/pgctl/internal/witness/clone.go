package witness

import (
	"context"
	"errors"
	"fmt"

	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl/internal/peer"
	"github.com/pghad/pghad/pg/pgctl/internal/walstore"
)

// Clone implements pg.Controller; see pg.FeatureWitness. It removes the old WAL first, to make room.
func (w *Witness) Clone(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return w.clone(ctx, source, false)
}

// CloneBeside implements pg.Controller.
func (w *Witness) CloneBeside(ctx context.Context, source pg.Upstream) (pg.Position, error) {
	return w.clone(ctx, source, true)
}

func (w *Witness) clone(ctx context.Context, source pg.Upstream, keep bool) (minRecovery pg.Position, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.operation.Lock()
	defer w.operation.Unlock()
	w.mu.Lock()
	w.cancelCopy = cancel
	w.mu.Unlock()
	switch kept, err := host.Exists(w.path(previousStore)); {
	case err != nil:
		return minRecovery, err
	case kept:
		return minRecovery, errors.New("the previous WAL is still retained; restore or discard it first")
	case !keep && w.running() != nil:
		return minRecovery, errors.New("the witness is running; stop it first")
	case !keep:
		if err := w.remove(activeStore); err != nil {
			return minRecovery, err
		}
	}
	if minRecovery, err = w.copyWAL(ctx, source); err != nil {
		return minRecovery, errors.Join(fmt.Errorf("could not copy WAL from %s: %w", source.Address(), err), w.remove(newStore))
	}
	if keep {
		_ = w.stop() // damaged WAL is retained as it is
		if err := w.owner.Rename(w.active, w.path(previousStore)); err != nil {
			return minRecovery, err
		}
	}
	w.setServer(nil, pg.ProcessStopped) // an earlier crash concerned the old WAL
	return minRecovery, w.owner.Rename(w.path(newStore), w.active)
}

// copyWAL creates a new store with the source's WAL up to its current position, which it returns.
func (w *Witness) copyWAL(ctx context.Context, source pg.Upstream) (minRecovery pg.Position, err error) {
	if err := w.remove(newStore); err != nil {
		return minRecovery, err
	}
	remote, err := w.peers.OpenWAL(ctx, source)
	if err != nil {
		return minRecovery, err
	}
	defer remote.Session.Close()
	start, err := w.firstSegment(ctx, remote)
	if err != nil {
		return minRecovery, err
	}
	store, err := walstore.Create(w.owner, w.path(newStore), walstore.Origin{
		SystemID: remote.Remote.SystemID, Version: remote.Session.Conn.ParameterStatus("server_version"),
		SegmentSize: remote.Geometry.Segment, PageSize: remote.Geometry.Page,
	}, start, w.maxSize.Load)
	if err == nil {
		err = store.RoomUpTo(remote.Remote.Flushed)
	}
	if err != nil {
		return minRecovery, err
	}
	minRecovery = pg.Position{Timeline: remote.Remote.Lineage.Timeline, LSN: remote.Remote.Flushed}
	r := &receiver{
		peers:   w.peers,
		store:   store,
		up:      pg.Upstream{Host: source.Host, Port: source.Port, Name: "pghad copy"},
		until:   minRecovery.LSN,
		timeout: w.cfg.StreamTimeout,
	}
	err = r.run(ctx)
	if errors.Is(err, errCopied) {
		err = nil // If the store has failed, Close returns that error.
	}
	return minRecovery, errors.Join(err, store.Close())
}

// firstSegment returns the start of the oldest WAL that the other nodes need and the source still
// has.
func (w *Witness) firstSegment(ctx context.Context, source *peer.WAL) (start pg.LSN, err error) {
	// The search can take many requests, so each has its own timeout.
	request := func() (context.Context, context.CancelFunc) {
		return timectx.With(ctx, w.cfg.Clock, w.cfg.StreamTimeout, "check for available WAL")
	}
	size := pg.LSN(source.Geometry.Segment)
	end := source.Remote.Flushed
	bounded, cancel := request()
	err = source.LoadHistory(bounded)
	cancel()
	if err != nil {
		return 0, err
	}
	loadPage := func(address uint64) ([]byte, error) {
		bounded, cancel := request()
		defer cancel()
		from := pg.LSN(address)
		to := min(from+pg.LSN(source.Geometry.Page), end)
		page, err := source.Stream(bounded, from, max(to, from+wal.PageHeaderSize))
		if page == nil {
			return nil, err
		}
		return append(page, make([]byte, source.Geometry.Page-uint64(len(page)))...), nil
	}
	// The copy starts where walstore.Store.Trim would cut.
	needed := min(pg.LSN(w.needed.Load()), end)
	record, err := (&wal.Reader{Geometry: source.Geometry, LoadPage: loadPage}).SegmentOfRecord(needed)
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
func (w *Witness) remove(name string) error {
	path := w.path(name)
	trash := w.path(newStore)
	if exists, err := host.Exists(path); err != nil || !exists {
		return err
	}
	if path != trash {
		if err := w.remove(newStore); err != nil {
			return err
		}
		if err := w.owner.Rename(path, trash); err != nil {
			return err
		}
	}
	return w.owner.RemoveAll(trash)
}

// TakeBack implements pg.Controller.
func (w *Witness) TakeBack(context.Context) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	if kept, err := host.Exists(w.path(previousStore)); err != nil || !kept {
		return errors.Join(err, w.remove(newStore))
	}
	_ = w.stop() // the clone is discarded
	if err := w.remove(activeStore); err != nil {
		return err
	}
	return w.owner.Rename(w.path(previousStore), w.active)
}

// GiveUp implements pg.Controller.
func (w *Witness) GiveUp(context.Context) error {
	w.operation.Lock()
	defer w.operation.Unlock()
	return w.remove(previousStore)
}

// CanRetain implements pg.Controller. Retaining only renames a directory, so it needs no room.
func (w *Witness) CanRetain(context.Context) error { return nil }

// Retain implements pg.Controller. If move is false, the files are shared by hard links, which is
// safe because a witness never overwrites its WAL.
func (w *Witness) Retain(_ context.Context, label string, move bool) (string, error) {
	w.operation.Lock()
	defer w.operation.Unlock()
	if w.running() != nil {
		return "", errors.New("the witness is running; stop it first")
	}
	dir := w.path(retainedPrefix + label)
	if exists, err := host.Exists(dir); err != nil || exists {
		return dir, err
	}
	if move {
		return dir, w.owner.Rename(w.active, dir)
	}
	if err := w.remove(newStore); err != nil {
		return "", err
	}
	if err := walstore.Link(w.owner, w.path(newStore), w.active); err != nil {
		return "", err
	}
	return dir, w.owner.Rename(w.path(newStore), dir)
}
