package recovery_test

import (
	"bytes"
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/internal/recovery"
	"github.com/pghad/pghad/dcs/zk"
	"github.com/pghad/pghad/internal/test/prove"
	"github.com/pghad/pghad/internal/test/testbed"
)

const relayAddress, serverAddress = "127.0.0.2", "127.0.0.1"

// faults holds what the relay answers instead of forwarding a request. It keeps its connections open.
var faults = map[string]string{
	"silence": "",
	"503":     "HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n",
	"404":     "HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\n{}",
	"200":     "HTTP/1.1 200 OK\r\nContent-Length: 11\r\n\r\n{\"ok\":true}",
}

func TestServers(t *testing.T) { // not parallel, because it replaces the resolver
	prove.OnlyExhaustive(t)
	testRecovery(t, testbed.StoreEtcd, "silence")
	testRecovery(t, testbed.StoreZooKeeper, "silence")
}

func TestObjectStores(t *testing.T) { // not parallel, because it replaces the resolver
	prove.Only(t, "object-stores")
	testRecovery(t, testbed.StoreKubernetes, "silence", "503") // The second breaks TLS.
	for _, kind := range []string{testbed.StoreConsul, testbed.StoreS3, testbed.StoreDynamoDB} {
		testRecovery(t, kind, "silence", "503", "404", "200")
	}
}

// testRecovery lets the only address of a store fail, and adds a second one. The client must find that one
// and keep its session. Meanwhile, it must neither report a key as absent nor a lost write as done.
func testRecovery(t *testing.T, kind string, names ...string) {
	t.Helper()
	cfg := testbed.StoreConfig{Kind: kind}
	if kind == testbed.StoreZooKeeper {
		cfg.Settings = []string{"maxSessionTimeout=120000"}
	}
	server := testbed.StartStore(t, cfg)
	port := server.Endpoints[0][strings.LastIndex(server.Endpoints[0], ":"):]
	var fault atomic.Pointer[string]
	relay(t, port, &fault)
	lookup := func(context.Context, string) ([]string, error) {
		if fault.Load() == nil {
			return []string{relayAddress}, nil
		}
		return []string{relayAddress, serverAddress}, nil
	}
	original := *recovery.Lookup
	*recovery.Lookup = lookup
	defer func() { *recovery.Lookup = original }()
	open := server.Open
	if kind == testbed.StoreZooKeeper {
		open = func(ctx context.Context) (dcs.Store, error) {
			return zk.Open(ctx, zk.Config{Servers: []string{"store.test" + port}})
		}
	}
	for _, name := range names {
		t.Run(kind+"/"+name, func(t *testing.T) {
			fault.Store(nil)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			store, err := open(ctx)
			require.NoError(t, err)
			defer store.Close() //nolint:errcheck // cleanup
			session, err := store.NewSession(ctx, 2*time.Minute)
			require.NoError(t, err)
			key := "/locks/" + name
			_, err = dcs.Create(ctx, store, key, nil, session.ID())
			require.NoError(t, err)

			fault.Store(new(faults[name]))
			repeat := func(call func(context.Context) error) {
				require.NoError(t, testbed.Until(ctx, 200*time.Millisecond, "the client to recover", func(ctx context.Context) error {
					ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
					defer cancel()
					err := call(ctx)
					for _, wrong := range []error{dcs.ErrNotFound, dcs.ErrConflict, dcs.ErrSessionLost, dcs.ErrDenied} {
						require.NotErrorIs(t, err, wrong)
					}
					return err
				}))
			}
			repeat(func(ctx context.Context) error {
				_, err := store.Commit(ctx, dcs.Txn{Then: []dcs.Op{{Key: key, Value: []byte("new"), Session: session.ID()}}})
				return err
			})
			var kv dcs.KV
			repeat(func(ctx context.Context) (err error) {
				kv, err = store.Get(ctx, key)
				return err
			})
			require.Equal(t, "new", string(kv.Value))
			require.Equal(t, session.ID(), kv.Session)
			repeat(session.Renew)
		})
	}
}

// relay forwards a port from relayAddress to the server while there is no fault.
func relay(t *testing.T, port string, fault *atomic.Pointer[string]) {
	t.Helper()
	listener, err := net.Listen("tcp", relayAddress+port)
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	serve := func(client net.Conn) {
		defer client.Close() //nolint:errcheck // cleanup
		server, err := net.Dial("tcp", serverAddress+port)
		if err != nil {
			return
		}
		defer server.Close() //nolint:errcheck // cleanup
		go func() {
			if _, _ = io.Copy(client, server); fault.Load() == nil {
				_ = client.Close()
			}
		}()
		for buffer := make([]byte, 1<<16); err == nil; {
			var n int
			n, err = client.Read(buffer)
			if answer := fault.Load(); answer == nil {
				_, _ = server.Write(buffer[:n])
			} else if !bytes.HasPrefix(buffer, []byte("{")) { // A body may arrive after its header.
				_, _ = io.WriteString(client, *answer)
			}
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client)
		}
	}()
}
