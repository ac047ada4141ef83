// Package store is an example of a custom [dcs.Store]. It keeps its state in one file that the
// processes on a host share. Its test runs the conformance suite in package dcstest:
//
//	go test ./examples/store
//
// A file has no clock with which to expire sessions, and the clients' clocks may differ. Each
// client therefore uses its own clock: a session has expired if its renewal count has not changed
// for a full TTL since the client first saw that count. The holder measures its lease from before
// the renewal, and the other clients measure from after they saw it, so no delay can make a session
// expire early.
package store

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pghad/pghad/dcs"
)

// pollInterval is the interval at which a watch rereads the file.
const pollInterval = 50 * time.Millisecond

// Store is one client's connection to the file.
type Store struct {
	file file

	ctx    context.Context // canceled by Close
	cancel context.CancelFunc

	mu      sync.Mutex // guards the fields below, and orders watches.Add before watches.Wait
	seen    map[dcs.SessionID]renewalSeen
	watches sync.WaitGroup
}

var _ dcs.Store = (*Store)(nil)

// Open returns a store that is backed by the file at path. The first write creates the file.
func Open(path string) *Store {
	ctx, cancel := context.WithCancel(context.Background())
	return &Store{file: file{path}, ctx: ctx, cancel: cancel, seen: map[dcs.SessionID]renewalSeen{}}
}

// Get implements dcs.Store.
func (s *Store) Get(ctx context.Context, key string) (kv dcs.KV, err error) {
	if err := dcs.ValidateKey(key); err != nil {
		return dcs.KV{}, err
	}
	err = s.do(ctx, "get "+key, reads, func(st *state) (err error) {
		kv, err = st.get(key)
		return err
	})
	return kv, err
}

// List implements dcs.Store.
func (s *Store) List(ctx context.Context, prefix string) (kvs []dcs.KV, err error) {
	if err := dcs.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	err = s.do(ctx, "list "+prefix, reads, func(st *state) error {
		kvs = st.list(prefix)
		return nil
	})
	return kvs, err
}

// Commit implements dcs.Store.
func (s *Store) Commit(ctx context.Context, txn dcs.Txn) (rev dcs.Revision, err error) {
	if err := txn.Validate(); err != nil {
		return 0, err
	}
	err = s.do(ctx, "commit", writes, func(st *state) (err error) {
		rev, err = st.commit(txn)
		return err
	})
	if err != nil {
		return 0, err
	}
	return rev, nil
}

// access specifies whether a call modifies the state.
type access bool

const (
	reads  access = false
	writes access = true
)

// do runs one call while holding the file lock. A write that fails before the file is replaced has
// definitely not been applied.
func (s *Store) do(ctx context.Context, name string, how access, call func(*state) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(s.ctx, func() { cancel(dcs.ErrClosed) })()
	unlock, err := s.file.lock(ctx)
	switch {
	case s.ctx.Err() != nil:
		if err == nil {
			unlock()
		}
		return fmt.Errorf("%s: %w", name, dcs.ErrClosed)
	case err != nil && ctx.Err() != nil && how == reads:
		return fmt.Errorf("%s: %w", name, err)
	case err != nil:
		return fmt.Errorf("%s was not applied: %w: %w", name, dcs.ErrUnavailable, err)
	}
	defer unlock()
	st, err := s.file.read()
	if err != nil {
		return fmt.Errorf("%s: %w: %w", name, dcs.ErrUnavailable, err)
	}
	changed := s.expire(st)
	callErr := call(st)
	if callErr == nil && how == writes {
		changed = true
	}
	if changed {
		if err := s.file.write(st); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	s.expire(st) // start timing the renewals that this call wrote
	if callErr != nil {
		return fmt.Errorf("%s: %w", name, callErr)
	}
	return nil
}

// Watch implements dcs.Store by polling the file.
func (s *Store) Watch(ctx context.Context, prefix string) <-chan dcs.Update {
	updates := make(chan dcs.Update, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		close(updates)
		return updates
	}
	s.watches.Go(func() { s.watch(ctx, prefix, updates) })
	return updates
}

func (s *Store) watch(ctx context.Context, prefix string, updates chan dcs.Update) {
	defer close(updates)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.ctx, cancel)()
	deliver := func(u dcs.Update) {
		select {
		case <-updates: // replace an unread update with the latest one
		default:
		}
		updates <- u
	}
	if err := dcs.ValidatePrefix(prefix); err != nil {
		deliver(dcs.Update{Err: err})
		<-ctx.Done()
		return
	}
	var known []dcs.KV
	for first := true; ctx.Err() == nil; {
		kvs, err := s.List(ctx, prefix)
		switch {
		case ctx.Err() != nil:
		case err != nil:
			deliver(dcs.Update{Err: err})
			first = true
		case first || !slices.EqualFunc(kvs, known, sameWrite):
			known, first = slices.Clone(kvs), false
			deliver(dcs.Update{KVs: kvs})
		}
		wait(ctx, pollInterval)
	}
}

// sameWrite reports whether a and b are the same revision of the same key.
func sameWrite(a, b dcs.KV) bool { return a.Key == b.Key && a.Revision == b.Revision }

// wait waits for d or until ctx is canceled.
func wait(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// Close implements dcs.Store.
func (s *Store) Close() error {
	s.mu.Lock()
	s.cancel()
	s.mu.Unlock()
	s.watches.Wait()
	return nil
}
