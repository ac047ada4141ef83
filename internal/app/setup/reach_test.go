package setup

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestConnectionsToPeers(t *testing.T) {
	t.Parallel()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	endpoint := listener.Addr().String()
	check := func(listening bool) error {
		var found problems
		checkConnections(t.Context(), Needs{Peers: map[string]bool{endpoint: listening}}, &found)
		return errors.Join(found...)
	}
	require.NoError(t, check(true))

	// Nothing listens on this address, and the listener keeps other tests from taking the port.
	defer listener.Close() //nolint:errcheck // the test has ended
	endpoint = netip.AddrPortFrom(netip.MustParseAddr("127.0.0.2"), netip.MustParseAddrPort(endpoint).Port()).String()
	require.ErrorContains(t, check(true), endpoint)
	require.NoError(t, check(false), "a peer that is not running yet refuses connections")
}

func TestCodePointOrder(t *testing.T) {
	t.Parallel()
	require.True(t, sameCodePointOrder("glibc 2.36", "glibc 2.41"))
	require.True(t, sameCodePointOrder("glibc 2.31", "glibc 2.31"))
	require.False(t, sameCodePointOrder("glibc 2.31", "glibc 2.36"))
	require.False(t, sameCodePointOrder("", "glibc 2.36"))
}
