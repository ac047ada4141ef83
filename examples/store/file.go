package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/pghad/pghad/dcs"
)

// file stores the state. Every write replaces the file atomically, so a crash leaves either the old
// or the new state.
type file struct{ path string }

// lock acquires an exclusive lock on the file. The kernel releases the lock if the process dies.
func (f file) lock(ctx context.Context) (unlock func(), err error) {
	if ctx.Err() != nil {
		return nil, f.waited(ctx)
	}
	l, err := os.OpenFile(f.path+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the file: %w", err)
	}
	release := func() { _ = l.Close() }
	locked := make(chan error)
	go func() {
		err := flock(l) // other processes hold the lock only briefly
		select {
		case locked <- err:
		case <-ctx.Done():
			release()
		}
	}()
	select {
	case err := <-locked:
		if err != nil {
			release()
			return nil, fmt.Errorf("lock %s: %w", l.Name(), err)
		}
		return release, nil
	case <-ctx.Done():
		return nil, f.waited(ctx)
	}
}

func (f file) waited(ctx context.Context) error {
	return fmt.Errorf("wait for %s: %w: %w", f.path, ctx.Err(), context.Cause(ctx))
}

func flock(l *os.File) error {
	for {
		err := syscall.Flock(int(l.Fd()), syscall.LOCK_EX)
		if !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

func (f file) read() (*state, error) {
	st := &state{Keys: map[string]*entry{}, Sessions: map[dcs.SessionID]*liveSession{}}
	text, err := os.ReadFile(f.path)
	if errors.Is(err, fs.ErrNotExist) {
		return st, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read the state: %w", err)
	}
	if err := json.Unmarshal(text, st); err != nil {
		return nil, fmt.Errorf("read the state in %s: %w", f.path, err)
	}
	return st, nil
}

// write replaces the file. The error wraps dcs.ErrUnavailable if the file is unchanged, and
// dcs.ErrAmbiguous if the outcome is unknown.
func (f file) write(st *state) error {
	text, err := json.Marshal(st)
	if err == nil {
		err = writeSynced(f.path+".new", text)
	}
	if err == nil {
		err = os.Rename(f.path+".new", f.path)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", dcs.ErrUnavailable, err)
	}
	// The rename is visible, but it survives a power failure only after the directory has been
	// synced.
	if err := syncDir(filepath.Dir(f.path)); err != nil {
		return fmt.Errorf("%w: %w", dcs.ErrAmbiguous, err)
	}
	return nil
}

func writeSynced(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600) //nolint:gosec // the caller chooses the path
	if err != nil {
		return fmt.Errorf("write the state: %w", err)
	}
	_, err = f.Write(text)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write the state: %w", err)
	}
	return nil
}

func syncDir(path string) error {
	dir, err := os.Open(path) //nolint:gosec // the caller chooses the path
	if err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	if err = errors.Join(dir.Sync(), dir.Close()); err != nil {
		return fmt.Errorf("sync the directory: %w", err)
	}
	return nil
}
