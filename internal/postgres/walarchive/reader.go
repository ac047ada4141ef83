package walarchive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/postgres/wal"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// Reader reads an archive, and reports a file as missing only with evidence that the archive was
// answering at that time; see Reader.verify. Without evidence, it returns an error that contains the
// restore command's message. A Reader is not safe for concurrent use.
type Reader struct {
	Shell   Shell
	Command string
	// Expected lists files of which the archive should have at least one. They serve as evidence until
	// the archive has returned any file.
	Expected []string
	Clock    clock.Clock
	// Timeout is the longest time for which the restore commands may run without delivering any data.
	Timeout time.Duration
	// RetryTime is the time after the first failure for which a request is retried.
	RetryTime time.Duration
	// OnRetry, if set, is called with the first failure of a request that will be retried.
	OnRetry func(error)

	// missingHistories caches verified answers, because recovery requests each history file several times.
	missingHistories map[string]bool

	mu           sync.Mutex      // protects the fields below, which concurrent requests update
	known        string          // a file that the archive has returned, or ""
	returned     uint64          // the number of files that the archive has returned
	destinations map[string]bool // the paths that running commands are writing
}

// request runs the restore command once for a file.
type request func(ctx context.Context, name string) error

// Fetch copies a file to the destination, which is relative to the data directory.
func (r *Reader) Fetch(ctx context.Context, name, destination string) (found bool, _ error) {
	missing, err := r.search(ctx, []string{name}, func(ctx context.Context, name string) error {
		return r.restore(ctx, r.Command, name, destination)
	})
	return err == nil && len(missing) == 0, err
}

// Read returns the content of a file, or nil if the archive does not have it.
func (r *Reader) Read(ctx context.Context, name string) (content []byte, err error) {
	err = r.Shell.WithScratch(func(dir string) error {
		destination := Destination(dir, name)
		missing, err := r.search(ctx, []string{name}, func(ctx context.Context, name string) error {
			return r.restore(ctx, synchronous(r.Command), name, destination)
		})
		if err == nil && len(missing) == 0 {
			content, err = os.ReadFile(filepath.Join(r.Shell.DataDir, destination)) //nolint:gosec // a file in the data directory
		}
		return err
	})
	return content, err
}

// Missing returns those of the files that the archive does not have. They must be of one kind,
// either segments or history files.
func (r *Reader) Missing(ctx context.Context, names []string) ([]string, error) {
	return r.search(ctx, names, r.test)
}

// HasAnswered reports whether the archive has returned any file.
func (r *Reader) HasAnswered() bool { return r.known != "" }

// search requests the files, and returns those that are missing.
func (r *Reader) search(ctx context.Context, names []string, ask request) (missing []string, _ error) {
	var unknown []string
	for _, name := range names {
		if r.missingHistories[name] {
			missing = append(missing, name)
		} else {
			unknown = append(unknown, name)
		}
	}
	err := r.retry(ctx, func(ctx context.Context) (err error) {
		unknown, err = r.verify(ctx, unknown, ask)
		return err
	})
	if err != nil {
		return nil, err
	}
	if r.missingHistories == nil {
		r.missingHistories = map[string]bool{}
	}
	for _, name := range unknown {
		if isHistory(name) {
			r.missingHistories[name] = true
		}
	}
	return append(missing, unknown...), nil
}

// retry repeats an attempt until it succeeds or RetryTime has passed since its first failure.
func (r *Reader) retry(ctx context.Context, attempt func(context.Context) error) error {
	const pauses = 12 // within RetryTime
	var deadline time.Time
	for {
		bounded, cancel := timectx.WhileAdvancing(ctx, r.Clock, r.Timeout, "the restore command", r.progress)
		err := attempt(bounded)
		cancel()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil || r.RetryTime == 0 || cannotRun(err) {
			return err
		}
		// A primary may be archiving history files one by one. Each arrival leaves one file less to verify,
		// so the attempts still end.
		if errors.Is(err, errLateHistory) {
			continue
		}
		if deadline.IsZero() {
			deadline = r.Clock.Now().Add(r.RetryTime)
			if r.OnRetry != nil {
				r.OnRetry(err)
			}
		}
		if !r.Clock.Now().Before(deadline) {
			return err
		}
		if interrupted := timectx.Sleep(ctx, r.Clock, r.RetryTime/pauses); interrupted != nil {
			return fmt.Errorf("%w; last failure: %w", interrupted, err)
		}
	}
}

var errLateHistory = errors.New("the archive has returned a history file only at the second request")

// cannotRun reports whether the shell could not start the command, which waiting does not cure.
func cannotRun(err error) bool {
	status := exitStatus(err)
	return status == statusNotExecutable || status == statusNotFound
}

// verify requests the files, and returns those that the archive has not returned. If the error is nil,
// they are missing, because all of this has happened in order:
//
//  1. The command declined the file.
//  2. The archive returned another file.
//  3. The command declined the file again, with the exit status that it uses for a file that cannot
//     exist, and it returned none of the other files that it had declined.
//  4. The archive returned another file.
//
// A single outage cannot cause both 1 and 3, whenever it begins or ends.
func (r *Reader) verify(ctx context.Context, names []string, ask request) (remaining []string, _ error) {
	declined, err := requestAll(ctx, names, ask)
	if err != nil {
		return names, err
	}
	if len(declined) == 0 {
		return nil, nil
	}
	remaining = slices.Sorted(maps.Keys(declined))
	if err := r.requireAnswer(ctx, remaining[0], declined[remaining[0]]); err != nil {
		return remaining, err
	}
	missingStatus, err := r.statusOfMissingFile(ctx, remaining[0])
	if err != nil {
		return remaining, err
	}
	again, err := requestAll(ctx, remaining, ask)
	if err != nil {
		return remaining, err
	}
	if len(again) == 0 {
		return nil, nil
	}
	for _, name := range remaining {
		switch failure := again[name]; {
		// An archive that fails at random may have failed twice for another file, so the evidence is void.
		case failure == nil && isHistory(name):
			return slices.Sorted(maps.Keys(again)), fmt.Errorf("%w: %s", errLateHistory, name)
		case failure == nil:
			return remaining, fmt.Errorf("the restore command is unreliable: it returned %s only after it had failed with: %w", name, declined[name].cause)
		case failure.status != missingStatus: // The file exists, but is damaged or inaccessible.
			return remaining, fmt.Errorf("could not restore %s: %w; for a missing file, the command exits with status %d", name, failure.cause, missingStatus)
		}
	}
	return remaining, r.requireAnswer(ctx, remaining[0], again[remaining[0]])
}

// requireAnswer returns an error unless the archive returns a file now. The arguments are the file
// that is in question, and the command's failure for it.
func (r *Reader) requireAnswer(ctx context.Context, declined string, failure error) error {
	candidates := r.Expected
	if r.known != "" {
		candidates = []string{r.known}
	}
	failure = fmt.Errorf("the restore command fails for %s, and has returned no other file: %w", declined, failure)
	for i, name := range candidates {
		err := r.test(ctx, name)
		if err == nil {
			return nil
		}
		if i == 0 && name != declined {
			failure = fmt.Errorf("the restore command fails for %s, and also for %s, which should exist: %w", declined, name, err)
		}
		if !errors.Is(err, ErrDeclined) {
			break
		}
	}
	return fmt.Errorf("the archive does not answer: %w", failure)
}

// statusOfMissingFile returns the command's exit status for a file that is of the same kind as the
// given one, but cannot exist.
func (r *Reader) statusOfMissingFile(ctx context.Context, like string) (int, error) {
	const unreachableTimeline = "7FFFFFFF"
	name := unreachableTimeline + like[len(unreachableTimeline):]
	err := r.Shell.WithScratch(func(dir string) error {
		return r.Shell.Restore(ctx, synchronous(r.Command), name, Destination(dir, name))
	})
	if err == nil {
		return 0, fmt.Errorf("the restore command returns content for %s, which cannot exist", name)
	}
	if failure, declined := errors.AsType[*declinedError](err); declined {
		return failure.status, nil
	}
	return 0, fmt.Errorf("could not verify that the archive lacks %s: %w", like, err)
}

// concurrentRequests stays below the ten unauthenticated connections that sshd accepts by default.
const concurrentRequests = 8

// requestAll returns the failures of the files that the command declines. It stops at any other error.
// It runs several commands at once, because each of them may take seconds to connect to the archive.
func requestAll(ctx context.Context, names []string, ask request) (map[string]*declinedError, error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	var (
		next     atomic.Int64
		workers  sync.WaitGroup
		mu       sync.Mutex // protects the variables below
		declined = map[string]*declinedError{}
		first    error
	)
	work := func() {
		for i := int(next.Add(1)) - 1; i < len(names); i = int(next.Add(1)) - 1 {
			err := ask(ctx, names[i])
			mu.Lock()
			if failure, ok := errors.AsType[*declinedError](err); ok {
				declined[names[i]] = failure
			} else if err != nil && first == nil {
				first = fmt.Errorf("could not restore %s: %w", names[i], err)
				fail(first)
				next.Store(int64(len(names)))
			}
			mu.Unlock()
		}
	}
	for range min(concurrentRequests, len(names)) {
		workers.Go(work)
	}
	workers.Wait()
	return declined, first
}

// test is a request that discards the file.
func (r *Reader) test(ctx context.Context, name string) error {
	return r.Shell.WithScratch(func(dir string) error {
		return r.restore(ctx, synchronous(r.Command), name, Destination(dir, name))
	})
}

// restore runs the restore command once, and remembers a file that it returns.
func (r *Reader) restore(ctx context.Context, command, name, destination string) error {
	r.mu.Lock()
	if r.destinations == nil {
		r.destinations = map[string]bool{}
	}
	r.destinations[destination] = true
	r.mu.Unlock()

	err := r.Shell.Restore(ctx, command, name, destination)

	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.destinations, destination)
	if err != nil {
		return err
	}
	r.returned++
	// A segment is the better evidence, because some tools store history files apart from the WAL.
	if r.known == "" || !isHistory(name) {
		r.known = name
	}
	return nil
}

// progress returns a number that changes while the archive delivers data. Declined requests do not
// count, because each of them may have waited a minute for an unreachable host.
func (r *Reader) progress() uint64 {
	r.mu.Lock()
	sum := r.returned
	destinations := slices.Collect(maps.Keys(r.destinations))
	r.mu.Unlock()
	for _, destination := range destinations {
		if info, err := os.Stat(filepath.Join(r.Shell.DataDir, destination)); err == nil {
			sum += uint64(info.Size()) //nolint:gosec // a size is not negative
		}
	}
	return sum
}

// FilesNear returns files that an archive probably has if it belongs to a server whose WAL extends
// from a start position to an end position.
func FilesNear(geometry wal.Geometry, start pg.Position, end pg.LSN) (names []string) {
	size := pg.LSN(geometry.Segment)
	for _, at := range []pg.LSN{start.LSN, end, end + size, start.LSN - min(start.LSN, size)} {
		if name := geometry.FileName(start.Timeline, at); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	if start.Timeline > 1 {
		names = append(names, wal.HistoryName(start.Timeline))
	}
	return names
}
