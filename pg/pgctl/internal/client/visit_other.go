//go:build !linux

package client

import "net"

func backendPID(*net.UnixConn) (int, error) { return 0, nil }
