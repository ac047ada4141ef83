package zk_test

import (
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/guarded"
	"github.com/pghad/pghad/dcs/zk"
)

// delayProxy forwards connections to a server and can hold back the next transaction.
type delayProxy struct {
	armed   atomic.Bool
	held    chan struct{} // signals that a transaction is being held
	release chan struct{} // lets it proceed
}

func startDelayProxy(t *testing.T, server string) (*delayProxy, string) {
	t.Helper()
	h := &delayProxy{held: make(chan struct{}), release: make(chan struct{})}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	var (
		wg    sync.WaitGroup
		mu    sync.Mutex
		conns []net.Conn
	)
	wg.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			up, err := net.Dial("tcp", server)
			if err != nil {
				_ = client.Close()
				continue
			}
			mu.Lock()
			conns = append(conns, client, up)
			mu.Unlock()
			wg.Go(func() {
				_, _ = io.Copy(client, up)
				_ = client.Close()
			})
			wg.Go(func() {
				h.pass(client, up)
				_ = up.Close()
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		mu.Lock()
		for _, conn := range conns {
			_ = conn.Close()
		}
		mu.Unlock()
		wg.Wait()
	})
	return h, l.Addr().String()
}

func (h *delayProxy) pass(client, up net.Conn) {
	for greeted := false; ; greeted = true {
		request, err := frame(client)
		if err != nil {
			return
		}
		if greeted && int32(binary.BigEndian.Uint32(request[4:])) == opMulti && h.armed.CompareAndSwap(true, false) {
			h.held <- struct{}{}
			<-h.release
		}
		if _, err := up.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(request))), request...)); err != nil {
			return
		}
	}
}

// TestRaceBetweenReadAndCommit changes keys between a commit's read and its multi, in ways that
// znode versions alone would not reveal.
func TestRaceBetweenReadAndCommit(t *testing.T) { //nolint:tparallel // the cases share one key
	t.Parallel()
	cfg := sharedServerConfig(t)
	other := open(t, cfg)
	session, err := other.NewSession(t.Context(), time.Hour)
	require.NoError(t, err)
	const (
		k      = "/a/b/k"
		record = "/a/b/record"
	)
	write := []dcs.Op{{Key: record, Value: []byte("landed")}}
	again := func(t *testing.T) {
		t.Helper()
		remove(t, other, k)
		create(t, other, k, "")
	}
	for _, tc := range []struct {
		name   string
		before bool // k exists initially
		txn    func(rev dcs.Revision) dcs.Txn
		race   func(t *testing.T)
		want   error
		after  func(t *testing.T)
	}{
		{
			"lock recreated", true,
			func(rev dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.Held(k, rev)}, Then: write} },
			again, dcs.ErrConflict, nil,
		},
		{
			"key recreated with the same version", true,
			func(rev dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.At(k, rev)}, Then: write} },
			again, dcs.ErrConflict, nil,
		},
		{
			"key deleted", true,
			func(rev dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.Held(k, rev)}, Then: write} },
			func(t *testing.T) { t.Helper(); remove(t, other, k) }, dcs.ErrConflict, nil,
		},
		{
			"key written", true,
			func(rev dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.At(k, rev)}, Then: write} },
			func(t *testing.T) { t.Helper(); put(t, other, k) }, dcs.ErrConflict, nil,
		},
		{
			"holder rewrote its lock", true,
			func(rev dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.Held(k, rev)}, Then: write} },
			func(t *testing.T) { t.Helper(); put(t, other, k) }, nil, nil,
		},
		{
			"absent key created", false,
			func(dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.At(k, 0)}, Then: write} },
			func(t *testing.T) { t.Helper(); create(t, other, k, "") }, dcs.ErrConflict, nil,
		},
		{
			"key created by another client", false,
			func(dcs.Revision) dcs.Txn {
				return dcs.Txn{If: []dcs.Guard{dcs.At(k, 0)}, Then: []dcs.Op{{Key: k}, write[0]}}
			},
			func(t *testing.T) { t.Helper(); create(t, other, k, "") }, dcs.ErrConflict, nil,
		},
		{
			"failed guard becomes true", true,
			func(dcs.Revision) dcs.Txn { return dcs.Txn{If: []dcs.Guard{dcs.At(k, 0)}, Then: write} },
			func(t *testing.T) { t.Helper(); remove(t, other, k) }, nil, nil,
		},
		{
			"key to delete is created", false,
			func(dcs.Revision) dcs.Txn { return dcs.Txn{Then: []dcs.Op{{Key: k, Delete: true}, write[0]}} },
			func(t *testing.T) { t.Helper(); create(t, other, k, "") }, nil,
			func(t *testing.T) {
				t.Helper()
				_, err := other.Get(t.Context(), k)
				require.ErrorIs(t, err, dcs.ErrNotFound)
			},
		},
		{
			"key to delete is deleted", true,
			func(dcs.Revision) dcs.Txn { return dcs.Txn{Then: []dcs.Op{{Key: k, Delete: true}, write[0]}} },
			func(t *testing.T) { t.Helper(); remove(t, other, k) }, nil, nil,
		},
		{
			"key to write is bound to a session", true,
			func(dcs.Revision) dcs.Txn { return dcs.Txn{Then: []dcs.Op{{Key: k}, write[0]}} },
			func(t *testing.T) { t.Helper(); remove(t, other, k); create(t, other, k, session.ID()) }, nil,
			func(t *testing.T) {
				t.Helper()
				kv, err := other.Get(t.Context(), k)
				require.NoError(t, err)
				require.Empty(t, kv.Session, "the key must not stay bound to another client's session")
			},
		},
		{
			"key to write is deleted", true,
			func(dcs.Revision) dcs.Txn { return dcs.Txn{Then: []dcs.Op{{Key: k}, write[0]}} },
			func(t *testing.T) { t.Helper(); remove(t, other, k) }, nil,
			func(t *testing.T) {
				t.Helper()
				_, err := other.Get(t.Context(), k)
				require.NoError(t, err)
			},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			h, address := startDelayProxy(t, cfg.Servers[0])
			s := open(t, zk.Config{Servers: []string{address}, Chroot: cfg.Chroot, DialTimeout: slowDial})
			for _, key := range []string{k, record} {
				_, err := other.Commit(t.Context(), dcs.Txn{Then: []dcs.Op{{Key: key, Delete: true}}})
				require.NoError(t, err)
			}
			var rev dcs.Revision
			if tc.before {
				rev = create(t, other, k, "")
			}
			type outcome struct {
				rev dcs.Revision
				err error
			}
			result := make(chan outcome, 1)
			h.armed.Store(true)
			go func() {
				rev, err := s.Commit(t.Context(), tc.txn(rev))
				result <- outcome{rev, err}
			}()
			<-h.held
			tc.race(t)
			h.release <- struct{}{}
			got := <-result
			kv, err := other.Get(t.Context(), record)
			if tc.want != nil {
				requireOnly(t, got.err, tc.want)
				require.ErrorIs(t, err, dcs.ErrNotFound)
				return
			}
			require.NoError(t, got.err)
			require.NoError(t, err)
			require.Equal(t, got.rev, kv.Revision)
			if tc.after != nil {
				tc.after(t)
			}
		})
	}
}

func create(t *testing.T, s dcs.Store, key string, session dcs.SessionID) dcs.Revision {
	t.Helper()
	rev, err := dcs.Create(t.Context(), s, key, nil, session)
	require.NoError(t, err)
	return rev
}

func put(t *testing.T, s dcs.Store, key string) {
	t.Helper()
	_, err := dcs.Put(t.Context(), s, key, nil)
	require.NoError(t, err)
}

func remove(t *testing.T, s dcs.Store, key string) {
	t.Helper()
	kv, err := s.Get(t.Context(), key)
	require.NoError(t, err)
	require.NoError(t, guarded.Delete(t.Context(), s, key, kv.Revision))
}
