package walarchive

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"

	"github.com/pghad/pghad/internal/postgres/host"
)

// Relay answers the restore_command of a server in recovery from this process.
//
// PostgreSQL takes nearly every failure of that command for a missing file. It then ends recovery, or
// continues with the abandoned WAL of an older timeline. A Relay reports a file as missing only after
// verifying that. An error, or the exit of this process, aborts the recovery.
//
// The server's command sends each request through one named pipe, and reads its exit status from
// another.
type Relay struct {
	requests, replies *os.File
	cancel            context.CancelFunc
	done              chan struct{}
	failure           atomic.Pointer[error]
	lastRequest       atomic.Value // a string
}

// FetchFunc copies a file to a path that is relative to the data directory.
type FetchFunc func(ctx context.Context, name, destination string) (found bool, _ error)

// StartRelay creates the pipes in a directory that the server's user can search, and serves requests
// until Close is called.
func StartRelay(ctx context.Context, user host.User, dir string, fetch FetchFunc) (*Relay, error) {
	requests, err := openPipe(user, filepath.Join(dir, "recovery.requests"))
	if err != nil {
		return nil, err
	}
	replies, err := openPipe(user, filepath.Join(dir, "recovery.replies"))
	if err != nil {
		return nil, errors.Join(err, closePipe(requests))
	}
	r := &Relay{requests: requests, replies: replies, done: make(chan struct{})}
	ctx, r.cancel = context.WithCancel(ctx)
	go r.serve(ctx, fetch)
	return r, nil
}

func openPipe(user host.User, path string) (*os.File, error) {
	if err := host.RemoveIfExists(path); err != nil {
		return nil, err
	}
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		return nil, fmt.Errorf("could not create the named pipe %s: %w", path, err)
	}
	if err := user.Own(path); err != nil {
		return nil, err
	}
	// With both ends open, neither this call nor the server's command waits for the other side.
	return os.OpenFile(path, os.O_RDWR, 0) //nolint:gosec // the path is in a configured directory
}

func closePipe(pipe *os.File) error {
	return errors.Join(host.RemoveIfExists(pipe.Name()), pipe.Close())
}

// statusAbort is an exit status that makes PostgreSQL abort recovery.
const statusAbort = statusNotExecutable

// Command returns the restore_command for the server.
func (r *Relay) Command() string {
	quote := strings.NewReplacer("'", `'\''`, "%", "%%").Replace
	return fmt.Sprintf(`{ echo %%f %%p >&3 && read -r status; } <'%s' 3>'%s' && exit "$status"; exit %d`,
		quote(r.replies.Name()), quote(r.requests.Name()), statusAbort)
}

func (r *Relay) serve(ctx context.Context, fetch FetchFunc) {
	defer close(r.done)
	for lines := bufio.NewScanner(r.requests); lines.Scan() && lines.Text() != ""; {
		name, destination, _ := strings.Cut(lines.Text(), " ")
		r.lastRequest.Store(name)
		status := 0
		switch found, err := fetch(ctx, name, destination); {
		case err != nil:
			r.failure.CompareAndSwap(nil, &err)
			status = statusAbort
		case !found:
			status = 1
		}
		_, _ = fmt.Fprintln(r.replies, status) // The pipe has room, and this process keeps it open.
	}
}

// LastRequest returns the name of the file that the server has requested last, or "".
func (r *Relay) LastRequest() string {
	name, _ := r.lastRequest.Load().(string)
	return name
}

// Err returns the error with which the relay has aborted the recovery, or nil.
func (r *Relay) Err() error {
	if err := r.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// Close stops any running restore command, and removes the pipes.
func (r *Relay) Close() error {
	r.cancel()
	// An empty line ends serve. Closing the pipe would not interrupt its read on every system.
	_, _ = fmt.Fprintln(r.requests)
	<-r.done
	return errors.Join(closePipe(r.requests), closePipe(r.replies))
}
