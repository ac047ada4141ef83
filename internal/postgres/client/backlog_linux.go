package client

import (
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// limitRetransmission covers unacknowledged data, during which no keepalive is sent.
func limitRetransmission(conn *net.TCPConn, limit time.Duration) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var errOption error
	err = raw.Control(func(fd uintptr) {
		errOption = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(limit.Milliseconds()))
	})
	return errors.Join(err, errOption)
}
