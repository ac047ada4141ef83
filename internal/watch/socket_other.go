//go:build !linux

package watch

import (
	"net"
	"time"
)

// SetUserTimeout does nothing, because only Linux has TCP_USER_TIMEOUT.
func SetUserTimeout(*net.TCPConn, time.Duration) {}
