package watch

import (
	"net"
	"syscall"
	"time"
)

// SetUserTimeout limits the time for which sent data may remain unacknowledged. Keepalives do not
// cover that case. The limit also applies while the peer is alive but does not read, and zero removes
// it. A failure is ignored, because the connection works without the option.
func SetUserTimeout(conn *net.TCPConn, timeout time.Duration) {
	const tcpUserTimeout = 0x12 // TCP_USER_TIMEOUT, which package syscall lacks on some architectures
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(timeout.Milliseconds()))
		})
	}
}
