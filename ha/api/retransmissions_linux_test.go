//go:build !386

package api_test

import (
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/api"
)

func TestPromiseReportsALostRequest(t *testing.T) {
	t.Parallel()
	handler := newHandler(t, api.HandlerConfig{Promiser: member(func(_ context.Context, q ha.PromiseRequest) (ha.Promise, error) {
		return ha.Promise{Given: true, Member: q.Member}, nil
	})})
	accepted := make(chan net.Conn, 1)
	server := httptest.NewUnstartedServer(handler)
	server.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		if state == http.StateNew {
			accepted <- conn
		}
	}
	server.Start()
	t.Cleanup(server.Close)
	t.Cleanup(handler.Close)
	client := newClient(t, nil)
	wasResent := func() bool {
		promise, err := client.AskPromise(within(t, testTimeout), ha.Peer{Name: "b", APIURL: server.URL}, promiseRequest())
		require.NoError(t, err)
		return promise.Resent
	}
	wasResent() // opens the connection

	socket, ok := (<-accepted).(*net.TCPConn)
	require.True(t, ok)
	raw, err := socket.SyscallConn()
	require.NoError(t, err)
	accept := func(bytes uint32) error {
		var failure error
		filter := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: bytes}}
		err := raw.Control(func(fd uintptr) {
			failure = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &filter)
		})
		return errors.Join(err, failure)
	}
	require.NoError(t, accept(0))
	healed := make(chan error, 1)
	time.AfterFunc(time.Second, func() { healed <- accept(math.MaxUint32) })
	require.True(t, wasResent())
	require.NoError(t, <-healed)
	require.Eventually(t, func() bool { return !wasResent() }, testTimeout, time.Millisecond)
}
