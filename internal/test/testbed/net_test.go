package testbed

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/test/prove"
)

// ownerVariable names the environment variable that makes the test binary run the owner function
// instead of the tests.
const ownerVariable = "TESTBED_OWNER"

func TestMain(m *testing.M) {
	if err := Isolate(); err != nil {
		fmt.Fprintln(os.Stderr, err) // tests that need isolation skip or fail
	}
	if os.Getenv(ownerVariable) != "" {
		owner()
	}
	os.Exit(m.Run())
}

// owner creates a network with one host, starts a long-running child on it, prints the child's PID
// and waits to be killed.
func owner() {
	ctx := context.Background()
	n, err := NewNet(ctx)
	if err == nil {
		var h *Host
		if h, err = n.Host(ctx, "a"); err == nil {
			var p *process
			if p, err = launchOn(h, exec.Command("sleep", "1000"), syscall.SIGKILL); err == nil {
				_, _ = fmt.Fprintln(os.Stdout, p.cmd.Process.Pid) // the test waits for this line
				<-p.done
			}
		}
	}
	_, _ = fmt.Fprintln(os.Stdout, err)
	os.Exit(1)
}

// hostsOf creates a network with the named hosts.
func hostsOf(t *testing.T, names ...string) (n *Net, hosts map[string]*Host) {
	t.Helper()
	n = StartNet(t)
	hosts = map[string]*Host{}
	for _, name := range names {
		h, err := n.Host(t.Context(), name)
		require.NoError(t, err)
		hosts[name] = h
	}
	return n, hosts
}

// line holds both ends of an open connection.
type line struct{ client, server net.Conn }

// connect opens a connection from one host (nil for this process) to a port on another.
func connect(t *testing.T, from, to *Host, port int) line {
	t.Helper()
	var listener net.Listener
	var err error
	require.Eventually(t, func() bool {
		listener, err = to.Listen(t.Context(), port)
		return !errors.Is(err, syscall.EADDRINUSE)
	}, waitTimeout, time.Millisecond, "the port is still in use; a forked child holds the previous listener until it calls exec")
	require.NoError(t, err)
	defer func() { require.NoError(t, listener.Close()) }()
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	client, err := from.Dial(ctx, to.at(port))
	require.NoError(t, err)
	server, err := listener.Accept()
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	return line{client, server}
}

// shortWait is usually long enough for a packet to arrive. If it is not, a test misses a bug but
// does not fail.
const shortWait = 200 * time.Millisecond

// passes sends a byte and reports whether it arrives within the given time.
func passes(t *testing.T, from, to net.Conn, within time.Duration) bool {
	t.Helper()
	_, err := from.Write([]byte("x"))
	require.NoError(t, err)
	return arrives(t, to, within)
}

func arrives(t *testing.T, at net.Conn, within time.Duration) bool {
	t.Helper()
	require.NoError(t, at.SetReadDeadline(time.Now().Add(within)))
	_, err := at.Read(make([]byte, 1))
	if err != nil {
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
	}
	return err == nil
}

func TestHostsReachEachOtherAndNothingElse(t *testing.T) {
	t.Parallel()
	n, hosts := hostsOf(t, "a", "b")
	again, err := n.Host(t.Context(), "a")
	require.NoError(t, err)
	require.Same(t, hosts["a"], again)
	for _, from := range []*Host{nil, hosts["a"]} {
		l := connect(t, from, hosts["b"], postgresPort)
		require.True(t, passes(t, l.client, l.server, waitTimeout))
		require.True(t, passes(t, l.server, l.client, waitTimeout))
	}
	routes, err := runOn(t.Context(), hosts["a"], "", "ip", "route")
	require.NoError(t, err)
	require.Equal(t, fmt.Sprintf("%s dev eth0 proto kernel scope link src %s", n.Prefix(), hosts["a"].Addr), strings.TrimSpace(routes))
	links, err := net.Interfaces()
	require.NoError(t, err)
	for _, link := range links {
		require.True(t, link.Flags&(net.FlagUp|net.FlagLoopback) == 0 || link.Name == "lo" || strings.HasPrefix(link.Name, "net"), "unexpected interface %s", link.Name)
	}
	_, err = n.Host(t.Context(), Clients)
	require.ErrorContains(t, err, "invalid host name")
	_, err = n.Cut(t.Context(), Cut{From: []string{"a"}, To: []string{"d"}})
	require.ErrorContains(t, err, `no host "d"`)
}

// TestCut verifies, for each kind of cut, in which directions each connection still delivers data.
func TestCut(t *testing.T) {
	t.Parallel()
	const there, back, both, none = "there", "back", "both", "none"
	tests := map[string]struct {
		cuts []Cut
		// Connections from a to b's PostgreSQL, a to b's agent, a to c's PostgreSQL, and
		// from this process to b's PostgreSQL.
		peers, agents, others, clients string
	}{
		"nothing":           {nil, both, both, both, both},
		"both directions":   {[]Cut{{From: []string{"a"}, To: []string{"b"}}}, none, none, both, both},
		"one way":           {[]Cut{{From: []string{"a"}, To: []string{"b"}, OneWay: true}}, back, back, both, both},
		"reverse direction": {[]Cut{{From: []string{"b"}, To: []string{"a"}, OneWay: true}}, there, there, both, both},
		"one port":          {[]Cut{{From: []string{"b"}, To: []string{"a"}, Ports: PostgresTraffic()}}, none, both, both, both},
		"one port, one way": {
			[]Cut{{From: []string{"a"}, To: []string{"b"}, Ports: AgentTraffic(), OneWay: true}}, both, back, both, both,
		},
		"from all":     {[]Cut{{To: []string{"b"}}}, none, none, both, none},
		"clients only": {[]Cut{{From: []string{Clients}, To: []string{"a", "b", "c"}}}, both, both, both, none},
		"groups":       {[]Cut{{From: []string{"a", "c"}, To: []string{"b", Clients}}}, none, none, both, both},
		"several":      {[]Cut{{From: []string{"a"}, To: []string{"b"}}, {From: []string{"c"}, To: []string{Clients}}}, none, none, both, both},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, hosts := hostsOf(t, "a", "b", "c")
			lines := map[line]string{
				connect(t, hosts["a"], hosts["b"], postgresPort): test.peers,
				connect(t, hosts["a"], hosts["b"], agentPort):    test.agents,
				connect(t, hosts["a"], hosts["c"], postgresPort): test.others,
				connect(t, nil, hosts["b"], postgresPort):        test.clients,
			}
			heal, err := n.Cut(t.Context(), test.cuts...)
			require.NoError(t, err)
			for l := range lines {
				for _, end := range []net.Conn{l.client, l.server} {
					_, err := end.Write([]byte("x"))
					require.NoError(t, err)
				}
			}
			var lost []net.Conn
			for l, passing := range lines {
				for way, end := range map[string]net.Conn{there: l.server, back: l.client} {
					if passing != both && passing != way {
						lost = append(lost, end)
						continue
					}
					require.True(t, arrives(t, end, waitTimeout), "%s to %s, %s", l.client.LocalAddr(), l.client.RemoteAddr(), way)
				}
			}
			// Data that was sent at the same time would have arrived by now, or shortly after.
			soon := time.Now().Add(shortWait)
			for _, end := range lost {
				require.False(t, arrives(t, end, time.Until(soon)), "from %s to %s", end.RemoteAddr(), end.LocalAddr())
			}
			require.NoError(t, heal())
			require.NoError(t, heal(), "a second heal should do nothing")
			for _, end := range lost {
				require.True(t, arrives(t, end, waitTimeout), "TCP should retransmit the data")
			}
		})
	}
}

func TestCutsHealInAnyOrder(t *testing.T) {
	t.Parallel()
	n, hosts := hostsOf(t, "a", "b")
	l := connect(t, hosts["a"], hosts["b"], postgresPort)
	first, err := n.Cut(t.Context(), Cut{From: []string{"a"}})
	require.NoError(t, err)
	second, err := n.Cut(t.Context(), Cut{To: []string{"b"}})
	require.NoError(t, err)
	require.NoError(t, first())
	require.False(t, passes(t, l.client, l.server, shortWait), "the second cut should still be active")
	third, err := n.Cut(t.Context(), Cut{From: []string{"a"}, To: []string{"b"}, Ports: StoreTraffic()})
	require.NoError(t, err)
	require.NoError(t, second())
	require.True(t, arrives(t, l.server, waitTimeout), "the remaining cut should not affect this port")
	require.NoError(t, third())
	rules, err := runOn(t.Context(), hosts["b"], "", "nft", "list", "ruleset")
	require.NoError(t, err)
	require.Empty(t, rules)
}

func TestCutResets(t *testing.T) {
	t.Parallel()
	n, hosts := hostsOf(t, "a", "b")
	listener, err := hosts["b"].Listen(t.Context(), agentPort)
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()
	l := connect(t, hosts["a"], hosts["b"], postgresPort)
	heal, err := n.Cut(t.Context(), Cut{From: []string{"a"}, To: []string{"b"}, Reset: true})
	require.NoError(t, err)
	_, err = l.client.Write([]byte("x"))
	require.NoError(t, err)
	_, err = l.client.Read(make([]byte, 1))
	require.ErrorIs(t, err, syscall.ECONNRESET)
	_, err = l.server.Write([]byte("x"))
	require.NoError(t, err)
	_, err = l.server.Read(make([]byte, 1))
	require.ErrorIs(t, err, syscall.ECONNRESET)
	_, err = hosts["a"].Dial(t.Context(), hosts["b"].at(agentPort))
	require.ErrorIs(t, err, syscall.ECONNREFUSED)
	require.NoError(t, heal())
	conn, err := hosts["a"].Dial(t.Context(), hosts["b"].at(agentPort))
	require.NoError(t, err)
	require.NoError(t, conn.Close())
}

func TestNetCloseLeavesNothing(t *testing.T) {
	t.Parallel()
	n, hosts := hostsOf(t, "a")
	child, err := launchOn(hosts["a"], exec.Command("sleep", "1000"), syscall.SIGKILL)
	require.NoError(t, err)
	_, err = n.Cut(t.Context(), Cut{From: []string{"a"}})
	require.NoError(t, err)
	found, err := hosts["a"].processes()
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.NoError(t, n.Close())
	<-child.done
	links, err := net.Interfaces()
	require.NoError(t, err)
	for _, link := range links {
		require.False(t, link.Name == n.bridge() || strings.HasPrefix(link.Name, n.bridge()+"-"), link.Name)
	}
	rules, err := runOn(t.Context(), nil, "", "nft", "list", "tables")
	require.NoError(t, err)
	require.NotContains(t, rules+"\n", n.table()+"\n")
}

// TestNetDiesWithItsOwner verifies that the kernel removes the network of a killed process.
func TestNetDiesWithItsOwner(t *testing.T) {
	t.Parallel()
	StartNet(t) // skips the test if networks are unavailable
	cmd := exec.Command("/proc/self/exe")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), ownerVariable + "=yes"}
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	p, err := launch(cmd)
	require.NoError(t, err)
	defer func() { _ = p.kill() }()
	text, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err)
	var child int
	_, err = fmt.Sscan(text, &child)
	require.NoError(t, err, text)

	// A veth device disappears when the namespace of its peer is destroyed.
	require.NoError(t, ip(t.Context(), nil,
		fmt.Sprintf("link add toowner type veth peer name probe netns %d", p.cmd.Process.Pid),
		fmt.Sprintf("link add tohost type veth peer name probe netns %d", child)))
	for _, name := range []string{"toowner", "tohost"} {
		_, err = net.InterfaceByName(name)
		require.NoError(t, err)
	}
	require.NoError(t, p.kill())
	for _, name := range []string{"toowner", "tohost"} {
		require.Eventually(t, func() bool {
			_, err := net.InterfaceByName(name)
			return err != nil
		}, waitTimeout, 10*time.Millisecond, name)
	}
	require.Eventually(t, func() bool {
		orphan, found := readProc(child)
		return !found || orphan.dead()
	}, waitTimeout, 10*time.Millisecond, "the child should die with its parent")
}

// TestSlow verifies that each direction has its own delay and that only the selected ports are
// affected.
func TestSlow(t *testing.T) {
	t.Parallel()
	n, hosts := hostsOf(t, "a", "b")
	slow := connect(t, hosts["a"], hosts["b"], postgresPort)
	other := connect(t, hosts["a"], hosts["b"], agentPort)
	clients := connect(t, nil, hosts["b"], postgresPort)
	const there, back = 300 * time.Millisecond, 150 * time.Millisecond
	healThere, err := n.Slow(t.Context(), there, 0, Cut{From: []string{"a"}, To: []string{"b"}, OneWay: true, Ports: PostgresTraffic()})
	require.NoError(t, err)
	healBack, err := n.Slow(t.Context(), back, back/10, Cut{From: []string{"b"}, To: []string{"a", Clients}, OneWay: true, Ports: PostgresTraffic()})
	require.NoError(t, err)
	// takes measures the latency. It returns the minimum of several attempts, because load can only
	// add delay.
	takes := func(from, to net.Conn) time.Duration {
		least := waitTimeout
		for range 5 {
			sent := time.Now()
			require.True(t, passes(t, from, to, waitTimeout))
			least = min(least, time.Since(sent))
		}
		return least
	}
	require.GreaterOrEqual(t, takes(slow.client, slow.server), there)
	require.GreaterOrEqual(t, takes(slow.server, slow.client), back)
	require.GreaterOrEqual(t, takes(clients.server, clients.client), back)
	require.Less(t, takes(clients.client, clients.server), back)
	require.Less(t, takes(other.client, other.server), back)
	require.NoError(t, healThere())
	require.Less(t, takes(slow.client, slow.server), back)
	require.GreaterOrEqual(t, takes(slow.server, slow.client), back)
	require.NoError(t, healBack())
	require.Less(t, takes(slow.server, slow.client), back)
	links, err := net.Interfaces()
	require.NoError(t, err)
	names := 0
	for _, link := range links {
		if strings.HasPrefix(link.Name, n.bridge()+"-") {
			names++
		}
	}
	require.Equal(t, len(hosts), names, "only the hosts' veth devices should remain")
}

// TestSlowKeepsOrder verifies that a large transfer arrives complete and in order despite jitter.
func TestSlowKeepsOrder(t *testing.T) {
	t.Parallel()
	n, hosts := hostsOf(t, "a", "b")
	l := connect(t, hosts["a"], hosts["b"], postgresPort)
	_, err := n.Slow(t.Context(), time.Millisecond, 5*time.Millisecond, Cut{From: []string{"a"}})
	require.NoError(t, err)
	sent := make([]byte, 4<<20)
	for i := range sent {
		sent[i] = byte(i / 251)
	}
	go func() {
		_, _ = l.client.Write(sent) // the reader detects missing data
		_ = l.client.Close()
	}()
	require.NoError(t, l.server.SetReadDeadline(time.Now().Add(waitTimeout)))
	got, err := io.ReadAll(l.server)
	require.NoError(t, err)
	require.True(t, bytes.Equal(sent, got))
}

func TestPostgresOnHost(t *testing.T) {
	t.Parallel()
	prove.OnlyExhaustive(t)
	bin := NeedPostgres(t)
	_, hosts := hostsOf(t, "a", "b")
	s, err := NewPostgres(PostgresConfig{BinDir: bin, Dir: Dir(t), Host: hosts["a"]})
	require.NoError(t, err)
	require.NoError(t, s.Init(t.Context()))
	require.NoError(t, s.Start(t.Context()), "the server should be reachable from this process")
	defer func() { require.NoError(t, s.Kill()) }()
	require.Equal(t, hosts["a"].Addr.String()+":5432", s.Address())
	conn, err := hosts["b"].Dial(t.Context(), s.Address())
	require.NoError(t, err)
	require.NoError(t, conn.Close())
	found, err := hosts["a"].processes()
	require.NoError(t, err)
	require.Greater(t, len(found), 1, "the server's children should be on the host too")
}
