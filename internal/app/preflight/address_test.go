package preflight

import (
	"net"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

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
			at, err := localnode.AddressOf(t.Context(), cfg)
			require.NoError(t, err)
			warnings, err := tryToListen(t.Context(), cfg, at)
			require.Empty(t, warnings)
			if tt.problem == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, tt.problem)
			require.Equal(t, tt.wait, localnode.IsNetworkPending(err))
		})
	}
	// A missing virtual IP address does not prevent startup.
	cfg := load(t, t.TempDir(), "PGHAD_POSTGRES_LISTEN=127.0.0.1,"+absent, "PGHAD_POSTGRES_PORT="+free, "PGHAD_POSTGRES_CONNECT_ADDRESS=127.0.0.1")
	at, err := localnode.AddressOf(t.Context(), cfg)
	require.NoError(t, err)
	warnings, err := tryToListen(t.Context(), cfg, at)
	require.NoError(t, err)
	require.Len(t, warnings, 1)
	require.Contains(t, warnings[0].String(), "postgres.listen: "+absent+" is not currently an address of this host")
}

func TestCheckLoopback(t *testing.T) {
	t.Parallel()
	const refused = "postgres.connect_address: this node advertises the loopback address 127.0.0.1, but node b is on another host (db2)"
	for _, tt := range []struct {
		name, host string
		others     []stored.Host
		primary    string
		warning    string
		problem    string
	}{
		{name: "alone", host: "127.0.0.1", others: []stored.Host{hostRecord("a", absent, "former")}},
		{name: "same host", host: "127.0.0.1", others: []stored.Host{hostRecord("b", "127.0.0.1", statedir.HostName()), hostRecord("c", "localhost", "")}},
		{name: "another host", host: "127.0.0.1", others: []stored.Host{hostRecord("b", absent, "db2")}, problem: refused},
		{name: "both advertise loopback", host: "127.0.0.1", others: []stored.Host{hostRecord("b", "127.0.0.1", "db2")}, problem: refused},
		{name: "the primary keeps running", host: "127.0.0.1", others: []stored.Host{hostRecord("b", absent, "db2")}, primary: "a", warning: refused},
		{name: "good", host: absent, others: []stored.Host{hostRecord("b", absent, "db2")}},
		{
			name: "the primary advertises loopback", host: absent, others: []stored.Host{hostRecord("b", "127.0.0.1", "db2")}, primary: "b",
			problem: "the primary b advertises the loopback address 127.0.0.1",
		},
		{
			name: "a replica advertises loopback", host: absent, others: []stored.Host{hostRecord("b", "127.0.0.1", "db2")},
			warning: "postgres.connect_address: node b advertises the loopback address 127.0.0.1",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			now := stored.Cluster{Members: tt.others}
			now.Quorum.Value.Primary.Node = tt.primary
			warnings, err := CheckLoopback(t.Context(), load(t, t.TempDir()), localnode.Address{Host: tt.host}, now)
			if tt.problem != "" {
				require.ErrorContains(t, err, tt.problem)
				var problem *config.Error
				require.ErrorAs(t, err, &problem)
				return
			}
			require.NoError(t, err)
			if tt.warning == "" {
				require.Empty(t, warnings)
				return
			}
			require.Len(t, warnings, 1)
			require.Contains(t, warnings[0].String(), tt.warning)
		})
	}
}
