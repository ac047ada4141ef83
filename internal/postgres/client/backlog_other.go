//go:build !linux

package client

import (
	"net"
	"time"
)

func limitRetransmission(*net.TCPConn, time.Duration) error { return nil }
