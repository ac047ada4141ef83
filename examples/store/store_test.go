package store_test

import (
	"context"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/benbjohnson/clock"
	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/dcstest"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/examples/store"
)

// fileClients holds the clients of one file. Each client has a link that the suite can cut to
// simulate a partition.
type fileClients struct {
	path  string
	mu    sync.Mutex
	links map[string]*dcstest.Link
}

func (u *fileClients) link(name string) *dcstest.Link {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.links[name] == nil {
		u.links[name] = new(dcstest.Link)
	}
	return u.links[name]
}

func (u *fileClients) Client(_ testing.TB, name string) (dcs.Store, clock.Clock) {
	return dcstest.Faulty(store.Open(u.path), u.link(name)), clock.New()
}

func (u *fileClients) True() clock.Clock                         { return clock.New() }
func (u *fileClients) Partition(client string)                   { u.link(client).Cut() }
func (u *fileClients) DropReplies(client string) <-chan struct{} { return u.link(client).DropReplies() }
func (u *fileClients) Heal(client string)                        { u.link(client).Heal() }

// TestStore runs the conformance suite, including the lock tests with lock.Locker. It uses a
// synctest bubble, so simulated hours pass instantly.
func TestStore(t *testing.T) {
	t.Parallel()
	dcstest.Run(t, dcstest.Harness[*fileClients]{
		New: func(t *testing.T) *fileClients {
			t.Helper()
			return &fileClients{path: filepath.Join(t.TempDir(), "state.json"), links: map[string]*dcstest.Link{}}
		},
		Leaf: dcstest.Bubble,
		Lock: contend,
		// A client that has not read the file recently needs one more TTL to notice that a session
		// has expired.
		Traits: dcstest.Traits{Linger: 10 * time.Second},
	})
}

// contend competes for a lock in the store.
func contend(ctx context.Context, c dcstest.Contender) error {
	locker, err := lock.NewLocker(lock.LockerConfig{
		Store: c.Store, Clock: c.Clock, TTL: c.TTL, RenewEvery: c.TTL / 6, Margin: c.TTL / 6,
	})
	if err != nil {
		return err
	}
	for ctx.Err() == nil {
		_ = locker.Hold(ctx, c.Key, []byte(c.Name), func(ctx context.Context, lease *lock.Lease) error {
			return c.Work(ctx, lease.Token())
		})
	}
	return locker.Close(context.WithoutCancel(ctx))
}

// TestUnreadableFile verifies that an unreadable file is reported as an error and not as an empty
// store.
func TestUnreadableFile(t *testing.T) {
	t.Parallel()
	s := store.Open(filepath.Join(t.TempDir(), "missing", "state.json"))
	defer func() { require.NoError(t, s.Close()) }()
	_, err := s.Get(t.Context(), "/key")
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.NotErrorIs(t, err, dcs.ErrNotFound)
	_, err = dcs.Put(t.Context(), s, "/key", nil)
	require.ErrorIs(t, err, dcs.ErrUnavailable)
	require.True(t, dcs.SurelyNotDone(err))
}
