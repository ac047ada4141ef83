package process

import (
	"errors"
	"io"
	"os"
	"strconv"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/pg"
)

// InUse returns the error for a data directory that is in use by a server that the controller must
// not stop.
func InUse(dataDir, seen string) error {
	return &pg.FaultError{Kind: pg.ErrDataInUse, Path: dataDir, Err: errors.New(seen), Remedy: "wait for that server to exit, or stop it"}
}

// Remains returns the remaining processes of the server on dataDir. If it finds none but the
// server's shared memory is still in use, some processes are not visible, and the second result
// (unseen) is a pg.ErrDataInUse error. The shared memory may stay in use briefly after the last
// process exits.
func Remains(dataDir string) (left []int, unseen, err error) {
	return RemainsOf(dataDir, func() (datadir.PidFile, error) { return datadir.ReadPidFile(dataDir) })
}

// RemainsOf is like Remains, but gets the content of postmaster.pid from a function.
func RemainsOf(dataDir string, pidFile func() (datadir.PidFile, error)) (left []int, unseen, err error) {
	left, err = List(dataDir)
	if err != nil || len(left) > 0 {
		return left, nil, err
	}
	file, err := pidFile()
	if err != nil || file.Memory == (datadir.SharedMemory{}) {
		return nil, nil, err
	}
	used, err := memoryInUse(file, dataDir)
	if used {
		unseen = InUse(dataDir, "shared memory of process "+strconv.Itoa(file.Server())+" is still in use by "+file.Kind()+" that is not visible in /proc")
	}
	return nil, unseen, err
}

// Kill kills processes without waiting for them to exit.
func Kill(pids []int) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, syscall.SIGKILL) // the process may already have exited
	}
}

// ReadTail returns the contents of a log after an offset, limited to the last 64 KiB.
func ReadTail(log *os.File, from int64) string {
	const maxSize = 64 << 10
	if info, err := log.Stat(); err == nil {
		from = max(from, info.Size()-maxSize)
	}
	text, err := io.ReadAll(io.NewSectionReader(log, from, maxSize))
	if err != nil {
		return ""
	}
	return string(text)
}
