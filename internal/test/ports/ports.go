// Package ports allocates loopback ports for the servers of tests. Package testbed offers the same
// functions to tests that may import the store clients.
package ports

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
)

// Ports are allocated below the kernel's ephemeral range. An outgoing connection could take an
// ephemeral port while its server is briefly down, and a client that dials such a port can even
// connect to itself.
const (
	lowestPort      = 10000
	usualRangeStart = 32768
)

// handedOut records the ports that this process has allocated. No port is allocated twice.
var handedOut struct {
	sync.Mutex
	ports map[int]net.Listener // the socket that reserves each port, or nil if unsupported
}

// claim reserves a port against other processes that use Free. The reservation is an abstract
// Unix socket, which disappears when this process exits.
func claim(port int) (net.Listener, error) {
	if runtime.GOOS != "linux" {
		return nil, nil //nolint:nilnil // abstract sockets exist only on Linux
	}
	return net.Listen("unix", fmt.Sprintf("@pghad-port-%d", port))
}

// Free returns n loopback ports that are not in use and that Free has not given to any
// other process.
func Free(n int) ([]int, error) {
	handedOut.Lock()
	defer handedOut.Unlock()
	if handedOut.ports == nil {
		handedOut.ports = make(map[int]net.Listener)
	}
	end := firstEphemeralPort()
	ports := make([]int, 0, n)
	var last error
	for tries := 0; len(ports) < n && tries < 1000; tries++ {
		port := lowestPort + rand.IntN(end-lowestPort)
		if _, given := handedOut.ports[port]; given {
			continue
		}
		claimed, err := claim(port)
		if err != nil {
			last = err
			continue
		}
		handedOut.ports[port] = claimed // keep the claim even if the port is busy, to skip it next time
		if err := probePort(port); err != nil {
			last = err
			continue
		}
		ports = append(ports, port)
	}
	if len(ports) < n {
		return nil, fmt.Errorf("find %d free ports between %d and %d: %w", n, lowestPort, end, last)
	}
	return ports, nil
}

// Address returns a loopback host:port with a port from Free. Unlike a port that the kernel has
// chosen, it is not given to another test after its server has stopped.
func Address() (string, error) {
	ports, err := Free(1)
	if err != nil {
		return "", err
	}
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0])), nil
}

// probePort binds a loopback port and releases it. It keeps other goroutines from forking
// meanwhile, because a child would hold the port until it executes its program. It cannot use
// net.Listen, which takes the same lock on macOS.
func probePort(port int) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	// On Linux, package os forks once without the lock. With this option, that child's copy blocks no server.
	reuse := syscall.SetsockoptInt(socket, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1)
	err = syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port})
	return errors.Join(reuse, err, syscall.Close(socket))
}

// firstEphemeralPort returns the first port of the kernel's ephemeral range.
func firstEphemeralPort() int {
	data, err := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if err != nil {
		return usualRangeStart
	}
	first, _, _ := strings.Cut(strings.TrimSpace(string(data)), "\t")
	start, err := strconv.Atoi(first)
	if err != nil || start < lowestPort+1000 {
		return usualRangeStart
	}
	return start
}
