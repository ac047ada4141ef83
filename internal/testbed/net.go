package testbed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Clients is the name by which cuts know the process that has made the Net, with its
// clients and the commands that it gives.
const Clients = "clients"

// Ports that the servers of this package have on hosts of a Net. Each host has an address
// of its own, so each kind of traffic has ports of its own.
const (
	postgresPort = 5432
	agentPort    = 8008

	etcdClientPort = 2379
	etcdPeerPort   = 2380
	etcdHealthPort = 2390

	zookeeperClientPort   = 2181
	zookeeperSecurePort   = 2182
	zookeeperPeerPort     = 2888
	zookeeperElectionPort = 3888
)

// PostgresTraffic are the ports of what clients and standbys have with PostgreSQL.
func PostgresTraffic() []int { return []int{postgresPort} }

// AgentTraffic are the ports of what agents have with each other without the store.
func AgentTraffic() []int { return []int{agentPort} }

// StoreTraffic are the ports of a store, for its clients and among its members.
func StoreTraffic() []int {
	return []int{
		etcdClientPort, etcdPeerPort,
		zookeeperClientPort, zookeeperSecurePort, zookeeperPeerPort, zookeeperElectionPort,
	}
}

var errNetClosed = errors.New("the network is closed")

// netPatience bounds what the system's programs take for a change.
const netPatience = 30 * time.Second

// Net is a network of hosts on this machine: a bridge, to which each host has a cable, and
// on which this process has an address too. Its process must be isolated (Isolate). Its
// methods may be called from several goroutines at once.
//
// To look at a host from a shell: nsenter --net --target PID, of any process on it.
type Net struct {
	number int
	prefix netip.Prefix
	self   netip.Addr

	mu     sync.Mutex // guards what follows, and is held while the network changes
	hosts  []*Host
	cuts   []*cut
	slow   []*slowness
	closed bool
}

// nets are the numbers of the networks of this process. One is not used twice: the kernel
// may still know addresses of the former one.
var nets struct {
	sync.Mutex
	made int
}

// NewNet makes a network without hosts. It needs iproute2, and nftables for Cut.
func NewNet(ctx context.Context) (*Net, error) {
	if !Isolated() {
		return nil, fmt.Errorf("make a network: %w", ErrNotIsolated)
	}
	for program, debian := range map[string]string{"ip": "iproute2", "nft": "nftables"} {
		if _, err := exec.LookPath(program); err != nil {
			return nil, fmt.Errorf("make a network: %w; on Debian: apt-get install %s", err, debian)
		}
	}
	nets.Lock()
	defer nets.Unlock()
	if nets.made == 255 {
		return nil, errors.New("make a network: this process has made 255 already")
	}
	nets.made++
	n := &Net{number: nets.made}
	n.self = netip.AddrFrom4([4]byte{10, 77, byte(n.number), 1}) //nolint:gosec // checked above
	n.prefix = netip.PrefixFrom(n.self, 24).Masked()
	// A bridge whose address is not set takes the lowest of its ports, and another one
	// when that goes, which its neighbours would have to learn.
	err := ip(ctx, nil,
		fmt.Sprintf("link add %s address 02:77:00:00:%02x:01 type bridge", n.bridge(), n.number),
		fmt.Sprintf("address add %s/24 dev %s", n.self, n.bridge()),
		fmt.Sprintf("link set %s up", n.bridge()))
	if err != nil {
		return nil, fmt.Errorf("make a network: %w", err)
	}
	return n, nil
}

func (n *Net) bridge() string { return fmt.Sprintf("net%d", n.number) }

// Prefix is the range of the network's addresses.
func (n *Net) Prefix() netip.Prefix { return n.prefix }

// Host returns the host of that name, which is made if there is none.
func (n *Net) Host(ctx context.Context, name string) (*Host, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil, fmt.Errorf("host %s: %w", name, errNetClosed)
	}
	if name == "" || name == Clients {
		return nil, fmt.Errorf("a host cannot be called %q", name)
	}
	if at := n.find(name); at != nil {
		return at, nil
	}
	number := len(n.hosts) + 2
	if number > 254 {
		return nil, fmt.Errorf("host %s: the network has no address left", name)
	}
	namespace, err := newNamespace()
	if err != nil {
		return nil, fmt.Errorf("host %s: %w", name, err)
	}
	h := &Host{
		Name: name, net: n, link: fmt.Sprintf("net%d-%d", n.number, number), namespace: namespace,
		Addr: netip.AddrFrom4([4]byte{10, 77, byte(n.number), byte(number)}), //nolint:gosec // checked above
	}
	err = ip(ctx, nil,
		fmt.Sprintf("link add %s type veth peer name eth0 netns /proc/%d/fd/%d", h.link, os.Getpid(), namespace.Fd()),
		fmt.Sprintf("link set %s master %s up", h.link, n.bridge()))
	if err == nil {
		err = ip(ctx, h, "link set lo up", fmt.Sprintf("address add %s/24 dev eth0", h.Addr), "link set eth0 up")
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("host %s: %w", name, err), namespace.Close())
	}
	n.hosts = append(n.hosts, h)
	return h, nil
}

// find needs the lock.
func (n *Net) find(name string) *Host {
	at := slices.IndexFunc(n.hosts, func(h *Host) bool { return h.Name == name })
	if at < 0 {
		return nil
	}
	return n.hosts[at]
}

// HostOf makes a host of that name; nil, which is loopback, without a network.
func (n *Net) HostOf(name string) (*Host, error) {
	if n == nil {
		return nil, nil //nolint:nilnil // see Host
	}
	ctx, cancel := context.WithTimeout(context.Background(), netPatience)
	defer cancel()
	return n.Host(ctx, name)
}

// Close ends every process that is left on a host, and removes the network. A second call
// does nothing.
func (n *Net) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), netPatience)
	defer cancel()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed {
		return nil
	}
	n.closed, n.cuts, n.slow = true, nil, nil
	errs := []error{n.rewire(ctx)}
	removal := []string{"link delete " + n.bridge()}
	for _, h := range n.hosts {
		removal = append(removal, "link delete "+h.link) // with its other end
	}
	errs = append(errs, ip(ctx, nil, removal...), n.filter(ctx, nil))
	for _, h := range n.hosts {
		errs = append(errs, h.close(ctx))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("close the network: %w", err)
	}
	return nil
}

// ip has iproute2 carry out commands on a host.
func ip(ctx context.Context, on *Host, commands ...string) error {
	return on.run(ctx, strings.Join(commands, "\n")+"\n", "ip", "-batch", "-")
}

// runOn runs a program of the system to its end, on a host or for nil where this process is.
func runOn(ctx context.Context, on *Host, input, name string, args ...string) (output string, err error) {
	var out bytes.Buffer
	cmd := exec.Command(name, args...) //nolint:gosec // a program of the system
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &out, &out
	p, err := launchOn(on, cmd, syscall.SIGKILL)
	if err != nil {
		return "", err
	}
	select {
	case <-p.done:
		err = p.err
	case <-ctx.Done():
		err = errors.Join(context.Cause(ctx), p.kill())
	}
	return out.String(), err
}

// StartNet makes a network for a test and removes it at cleanup. The package's TestMain
// must have called Isolate. Without root the test is skipped; where only a program is
// missing, it fails with CI=true.
func StartNet(tb TB) *Net {
	tb.Helper()
	SkipIfShort(tb)
	if runtime.GOOS != "linux" || os.Geteuid() != 0 {
		Skipf(tb, "only root on Linux can make networks; run the tests as root")
	}
	n, err := NewNet(tb.Context())
	switch {
	case err == nil:
	case os.Getenv("CI") == "true":
		tb.Fatalf("NOT TESTED: %v", err)
	default:
		Skipf(tb, "%v", err)
	}
	tb.Cleanup(func() {
		if err := n.Close(); err != nil {
			tb.Errorf("%v", err)
		}
	})
	return n
}
