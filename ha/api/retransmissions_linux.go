package api

import (
	"crypto/tls"
	"net"

	"golang.org/x/sys/unix"
)

// retransmissions returns how many segments the kernel has sent again on a connection, or 0 if that is
// unknown.
func retransmissions(conn net.Conn) (count uint32) {
	if encrypted, ok := conn.(*tls.Conn); ok {
		conn = encrypted.NetConn()
	}
	socket, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return 0
	}
	_ = raw.Control(func(fd uintptr) { // fails only if the connection is closed
		if info, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			count = info.Total_retrans
		}
	})
	return count
}
