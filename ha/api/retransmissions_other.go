//go:build !linux

package api

import "net"

// retransmissions returns 0, because only Linux has the counter.
func retransmissions(net.Conn) uint32 { return 0 }
