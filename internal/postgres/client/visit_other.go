//go:build !linux

package client

import "net"

func backendPID(net.Conn) (int, error) { return 0, nil }
