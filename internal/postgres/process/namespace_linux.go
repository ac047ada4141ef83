package process

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/procfs"
)

// inOtherNamespace reports whether the server on dataDir is known to run in another PID namespace.
// The PIDs in its postmaster.pid and in pg_stat_activity then denote unrelated processes here.
func inOtherNamespace(ctx context.Context, dataDir string, file datadir.PidFile) bool {
	// The processes of a nested namespace are visible, but under other PIDs.
	pids, _ := List(dataDir) // without a list, the socket may still show the namespace
	for _, pid := range pids {
		if own, known := innermostPID(pid); known && own != pid {
			return true
		}
	}
	// Those of any other namespace are invisible.
	if len(pids) > 0 || file.SocketDir == "" {
		return false
	}
	return hasInvisibleListener(ctx, filepath.Join(file.SocketDir, ".s.PGSQL."+strconv.Itoa(file.Port)))
}

// innermostPID returns the PID that a process has in its own namespace.
func innermostPID(pid int) (own int, known bool) {
	text, err := os.ReadFile(procfs.Path(pid, "status"))
	if err != nil {
		return 0, false
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 1 && fields[0] == "NSpid:" {
			own, err := strconv.Atoi(fields[len(fields)-1])
			return own, err == nil && own > 0 // an exiting process has none
		}
	}
	return 0, false
}

// hasInvisibleListener reports whether the process that listens on a socket has no PID in this
// process's namespace, for which the kernel reports zero.
func hasInvisibleListener(ctx context.Context, socket string) bool {
	conn, err := (&net.Dialer{}).DialContext(ctx, "unix", socket) // does not block
	if err != nil {
		return false
	}
	defer conn.Close() //nolint:errcheck // nothing was sent
	unixConn, ok := conn.(*net.UnixConn)
	if !ok {
		return false
	}
	raw, err := unixConn.SyscallConn()
	if err != nil {
		return false
	}
	invisible := false
	_ = raw.Control(func(fd uintptr) { // after an error, the listener counts as visible
		peer, err := syscall.GetsockoptUcred(int(fd), syscall.SOL_SOCKET, syscall.SO_PEERCRED)
		invisible = err == nil && peer.Pid == 0
	})
	return invisible
}
