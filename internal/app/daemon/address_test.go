package daemon

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/testbed"
)

// absent is an address reserved for documentation, which no host has.
const absent = "192.0.2.1"

func TestAddressOf(t *testing.T) {
	t.Parallel()
	const here = "PGHAD_DCS_ENDPOINTS=http://127.0.0.1:1"
	for _, tt := range []struct {
		name   string
		env    []string
		listen []string
		host   string
		port   int
	}{
		{"route to the store", []string{here}, []string{"127.0.0.1"}, "127.0.0.1", 5432},
		{"one", []string{"PGHAD_POSTGRES_LISTEN=10.1.2.3"}, []string{"10.1.2.3"}, "10.1.2.3", 5432},
		{"first external address", []string{"PGHAD_POSTGRES_LISTEN=localhost, 127.0.0.1, 10.1.2.3, 10.1.2.4"}, []string{"localhost", "127.0.0.1", "10.1.2.3", "10.1.2.4"}, "10.1.2.3", 5432},
		{"wildcard uses the route to the store", []string{here, "PGHAD_POSTGRES_LISTEN=*"}, []string{"*"}, "127.0.0.1", 5432},
		{"IPv4 wildcard", []string{"PGHAD_DCS_ENDPOINTS=http://localhost:1", "PGHAD_POSTGRES_LISTEN=0.0.0.0"}, []string{"0.0.0.0"}, "127.0.0.1", 5432},
		{"connect_address with port", []string{"PGHAD_POSTGRES_LISTEN=*", "PGHAD_POSTGRES_CONNECT_ADDRESS=db1.example.com:6432"}, []string{"*"}, "db1.example.com", 6432},
		{"connect_address only", []string{here, "PGHAD_POSTGRES_CONNECT_ADDRESS=10.1.2.3"}, []string{"10.1.2.3"}, "10.1.2.3", 5432},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			at, err := addressOf(t.Context(), load(t, t.TempDir(), tt.env...))
			require.NoError(t, err)
			require.Equal(t, address{tt.listen, tt.host, tt.port}, at)
		})
	}
	_, err := addressOf(t.Context(), load(t, t.TempDir(), "PGHAD_DCS_ENDPOINTS=http://a..b:1"))
	require.ErrorAs(t, err, &networkPendingError{}, "the name may resolve later")
	require.ErrorContains(t, err, "could not resolve host name a..b")
}

// TestTryToListen is not parallel, because its cases share a port, and because a child that another
// test forks could keep that port open.
func TestTryToListen(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, taken.Close()) })
	ports, err := testbed.FreePorts(1)
	require.NoError(t, err)
	free, used := strconv.Itoa(ports[0]), strings.TrimPrefix(taken.Addr().String(), "127.0.0.1:")
	for _, tt := range []struct {
		name, listen, port string
		wait               bool
		warning, problem   string
	}{
		{"all", "*", free, false, "", ""},
		{"several", "127.0.0.1,127.0.0.2", free, false, "", ""},
		{"advertised address is missing", "127.0.0.1,127.0.0.2," + absent, free, true, "", absent + " is not an address of this host; use a local address"},
		{"all addresses are missing", absent, free, true, "", absent + " is not an address of this host; use a local address"},
		{"used", "127.0.0.2,127.0.0.1", used, false, "", "postgres.port: 127.0.0.1:" + used + " is already in use"},
		{"wildcard port in use", "*", used, false, "", "is already in use"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := load(t, t.TempDir(), "PGHAD_POSTGRES_LISTEN="+tt.listen, "PGHAD_POSTGRES_PORT="+tt.port)
			at, err := addressOf(t.Context(), cfg)
			require.NoError(t, err)
			warnings, err := tryToListen(t.Context(), cfg, at)
			require.Empty(t, warnings)
			if tt.problem == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tt.problem)
			require.Equal(t, tt.wait, isNetworkPending(err))
		})
	}
	// A missing virtual IP address does not prevent startup.
	cfg := load(t, t.TempDir(), "PGHAD_POSTGRES_LISTEN=127.0.0.1,"+absent, "PGHAD_POSTGRES_PORT="+free, "PGHAD_POSTGRES_CONNECT_ADDRESS=127.0.0.1")
	at, err := addressOf(t.Context(), cfg)
	require.NoError(t, err)
	warnings, err := tryToListen(t.Context(), cfg, at)
	require.NoError(t, err)
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0].String(), "postgres.listen: "+absent+" is not currently an address of this host")
}

// TestAwaitNetwork verifies that awaitNetwork retries temporary errors and logs only one warning.
func TestAwaitNetwork(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	logger := slog.New(slog.NewTextHandler(&out, nil))
	tries := 0
	require.NoError(t, awaitNetwork(t.Context(), logger, func() error {
		if tries++; tries < 4 {
			return networkPendingError{context.DeadlineExceeded}
		}
		return nil
	}))
	require.Equal(t, 4, tries)
	require.Equal(t, 1, strings.Count(out.String(), "level=WARN"))
	require.Equal(t, 1, strings.Count(out.String(), "network available"))

	mistake := net.ErrClosed
	require.ErrorIs(t, awaitNetwork(t.Context(), logger, func() error { return mistake }), mistake, "a permanent error is not retried")
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, awaitNetwork(ended, logger, func() error { return networkPendingError{mistake} }), context.Canceled)
}
