//go:build !386

package api

import (
	"crypto/tls"
	"net"
	"syscall"
	"unsafe"
)

// retransmissions returns how many segments the kernel has sent again on a connection, or 0 if that is
// unknown.
func retransmissions(conn net.Conn) uint32 {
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
	// ha depends on the standard library only, which has no wrapper for this option.
	var info syscall.TCPInfo
	size := uint32(syscall.SizeofTCPInfo)
	_ = raw.Control(func(fd uintptr) { // After a failure, info stays empty.
		_, _, _ = syscall.Syscall6(syscall.SYS_GETSOCKOPT, fd, syscall.IPPROTO_TCP, syscall.TCP_INFO,
			uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0) //nolint:gosec // the kernel writes at most size bytes
	})
	return info.Total_retrans
}
