//go:build !linux || 386

package api

import "net"

// retransmissions returns 0, because only Linux has the counter, and 32-bit x86 lacks the system call that reads it.
func retransmissions(net.Conn) uint32 { return 0 }
