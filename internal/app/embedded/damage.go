package embedded

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/timectx"
)

// etcd reacts to a damaged database or WAL file by crashing the process. To recognize that, each start
// appends one byte to crashFile. The file is removed when the agent starts, and when the member stops
// in an orderly way, has run for stableAfter or has a full disk. Its size is therefore the number of
// consecutive unexplained crashes.
const (
	crashFile   = "crashes"
	maxCrashes  = 3
	stableAfter = 10 * time.Second
)

// countCrashes records a start of the member in crashFile. If the previous starts crashed, it first
// replaces the member's data. The caller must call the returned function when the member stops
// without crashing.
func countCrashes(ctx context.Context, cfg *config.Config, logger *slog.Logger) (stopped func(), err error) {
	path := filepath.Join(cfg.DCS.Embedded.DataDir, crashFile)
	// etcd also crashes if it cannot write. Its data is then intact, and the other members will need
	// it, because their disks tend to fill up at the same time.
	if checkDisk(cfg.DCS.Embedded.DataDir) != nil {
		_ = os.Remove(path)   // fails on a read-only disk, where the count cannot grow either
		return func() {}, nil //nolint:nilerr // the member may still be able to run
	}
	crashes, err := os.ReadFile(path) //nolint:gosec // in the configured directory
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("could not read the crash count of the embedded etcd member: %w", err)
	}
	if len(crashes) >= maxCrashes && replaceDamagedData(ctx, cfg, logger) {
		crashes = nil
	}
	if err := os.WriteFile(path, append(crashes, '.'), 0o600); err != nil {
		logger.WarnContext(ctx, "could not record the start of the embedded etcd member", "error", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	removed := make(chan struct{})
	go func() {
		defer close(removed)
		_ = timectx.Pause(ctx, stableAfter)
		_ = os.Remove(path) // a leftover file counts one crash too many
	}()
	return func() { cancel(); <-removed }, nil
}

// minFreeSpace is the size of the two WAL files that etcd preallocates when it starts.
const minFreeSpace = 128 << 20

// checkDisk returns an error if dir is on a file system that is read-only or may be too full for a
// member. It returns nil if it cannot inspect dir.
func checkDisk(dir string) error {
	if errors.Is(unix.Access(dir, unix.W_OK), unix.EROFS) {
		return fmt.Errorf("the file system of %s is read-only; check the kernel log for the cause", dir)
	}
	if free, _, err := space(dir); err == nil && free < minFreeSpace {
		return fmt.Errorf("the disk is full: less than %d MB is available to the embedded etcd in %s; free up space on the file system", minFreeSpace>>20, dir)
	}
	return nil
}

// space is replaced by tests.
var space = durable.Space

// replaceDamagedData renames the member's data directory, so that the member rejoins without data.
// It does so only if the other members form a majority, because a majority has every committed
// write. It reports whether it renamed the data.
func replaceDamagedData(ctx context.Context, cfg *config.Config, logger *slog.Logger) bool {
	dir := cfg.DCS.Embedded.DataDir
	client, err := connect(cfg, others(cfg))
	if err == nil {
		bounded, cancel := context.WithTimeout(ctx, requestTimeout)
		_, err = client.Get(bounded, "/") // a linearizable read needs a majority
		cancel()
		_ = client.Close() // only used for reading
	}
	if err == nil {
		err = renameData(dir, "damaged")
	}
	if err != nil {
		logger.ErrorContext(ctx, "the embedded etcd member keeps crashing, and its data is probably damaged; "+
			"it will be replaced once the other members form a majority",
			"data_dir", dir, "error", err)
		return false
	}
	logger.WarnContext(ctx, "the embedded etcd member keeps crashing; its data was renamed to member.damaged, and it rejoins the other members", "data_dir", dir)
	return true
}
