//go:build !linux

package guard

import (
	"errors"
	"net"
)

// peerOf returns errors.ErrUnsupported, because the guard does not run on this system.
func peerOf(*net.UnixConn) (uid, pid int, err error) { return -1, 0, errors.ErrUnsupported }
