package embedded

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/osuser"
	"github.com/pghad/pghad/internal/timectx"
)

// Content summarizes a snapshot.
type Content struct {
	Revision int64
	Keys     int
	Size     int64 // in bytes
	// MayBeStale is set by Snapshot if no member could confirm that it had all committed writes.
	MayBeStale bool
}

// Snapshot saves the embedded etcd to a file in etcd's snapshot format. The file contains every
// write that was committed before the call. If no majority is available to confirm that, Snapshot
// saves the data of any member and sets MayBeStale.
func Snapshot(ctx context.Context, cfg *config.Config, path string) (Content, error) {
	options, err := clientOptions(cfg, nil)
	if err != nil {
		return Content{}, err
	}
	options.Endpoints = Current(cfg).DCS.Endpoints
	return osuser.Access(path, func(path string) (Content, error) { return saveAny(ctx, options, path) })
}

// saveAny writes the data of the first suitable member to path.
func saveAny(ctx context.Context, options clientv3.Config, path string) (Content, error) {
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return Content{}, fmt.Errorf("snapshot file %s already exists; choose another name, or remove the file", path)
	}
	var failed error
	for _, allowStale := range []bool{false, true} {
		failed = nil
		for _, endpoint := range options.Endpoints {
			if err := save(ctx, options, endpoint, path, allowStale); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%s: %w", endpoint, err))
				continue
			}
			content, err := Read(path)
			content.MayBeStale = allowStale
			return content, err
		}
	}
	return Content{}, fmt.Errorf("could not get a snapshot from any member of the embedded etcd: %w", failed)
}

// save writes the data of one member to path.
func save(ctx context.Context, options clientv3.Config, endpoint, path string, allowStale bool) error {
	options.Endpoints = []string{endpoint}
	client, err := clientv3.New(options)
	if err != nil {
		return err
	}
	requestCtx, cancel := context.WithTimeout(ctx, requestTimeout)
	if allowStale {
		_, err = client.Status(requestCtx, endpoint)
	} else {
		// A member serves a snapshot from its own database, even if it lags or is cut off. A
		// linearizable read returns only after the member has applied all committed writes.
		_, err = client.Get(requestCtx, "/")
	}
	cancel()
	_ = client.Close() // the client is no longer needed
	if err != nil {
		return err
	}
	_, err = snapshot.NewV3(zap.NewNop()).Save(ctx, options, path)
	return err
}

// maxSnapshot limits the size of a snapshot file. It is twice etcd's quota for the database.
const maxSnapshot = 4 << 30

// Read validates a snapshot file and returns its summary.
func Read(path string) (Content, error) {
	info, err := os.Stat(path)
	if err != nil {
		return Content{}, fmt.Errorf("could not read the snapshot: %w", err)
	}
	if !info.Mode().IsRegular() || info.Size() == 0 {
		return Content{}, fmt.Errorf("%s is not an etcd snapshot; specify a file created by pghad store snapshot", path)
	}
	if info.Size() > maxSnapshot {
		return Content{}, fmt.Errorf("%s is larger than the limit of %d GiB; specify a file created by pghad store snapshot", path, maxSnapshot>>30)
	}
	status, err := snapshot.NewV3(zap.NewNop()).Status(path)
	if errors.Is(err, fs.ErrPermission) {
		return Content{}, fmt.Errorf("could not read the snapshot: %w; give the file to the user that runs pghad", err)
	}
	if err != nil {
		return Content{}, fmt.Errorf("%s is damaged or is not an etcd snapshot (%w); use another snapshot", path, err)
	}
	return Content{Revision: status.Revision, Keys: status.TotalKey, Size: info.Size()}, nil
}

// restoredDir holds restored data until the member installs it.
const restoredDir = "restored"

// revisionBump is added to the revisions of a restored store, so that a transaction condition based
// on an earlier read cannot match a different value with the same revision.
const revisionBump = 1_000_000_000

// Restore restarts this node's member as a single-member cluster with the contents of a snapshot.
// The cluster has a new ID, so members of the old cluster can join it only after their data has
// been removed. Restore waits until the member has installed the data. It returns ErrMajority if
// the store is still available.
func Restore(ctx context.Context, cfg *config.Config, path string) error {
	if _, err := Read(path); err != nil {
		return err
	}
	if err := NeedsRepair(ctx, cfg); err != nil {
		return err
	}
	dir := cfg.DCS.Embedded.DataDir
	ready := filepath.Join(dir, restoredDir)
	making := filepath.Join(dir, restoredDir+".new")
	errDir := os.MkdirAll(dir, 0o700)
	// The leftovers of an earlier attempt are removed in any case.
	errMaking := os.RemoveAll(making)
	errReady := os.RemoveAll(ready)
	if err := errors.Join(errDir, errMaking, errReady); err != nil {
		return fmt.Errorf("could not restore the embedded etcd: %w", err)
	}
	url := cfg.DCS.Embedded.Members[cfg.Node]
	err := snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
		SnapshotPath: path, Name: cfg.Node, OutputDataDir: making, PeerURLs: []string{url}, InitialCluster: cfg.Node + "=" + url,
		InitialClusterToken: token(cfg, rand.Text()), RevisionBump: revisionBump, MarkCompacted: true,
	})
	if err != nil {
		return errors.Join(fmt.Errorf("could not restore the embedded etcd from %s: %w", path, err), os.RemoveAll(making))
	}
	if err := os.Rename(making, ready); err != nil {
		return fmt.Errorf("could not restore the embedded etcd: %w", err)
	}
	if err := durable.SyncDir(dir); err != nil {
		return fmt.Errorf("could not restore the embedded etcd: %w", err)
	}
	for wantsRestore(cfg) {
		if err := timectx.Pause(ctx, pollInterval); err != nil {
			return fmt.Errorf("the restore of the embedded etcd is still pending; it will finish as soon as pghad is running on this node: %w", err)
		}
	}
	return nil
}

// wantsRestore reports whether restored data is waiting to be installed.
func wantsRestore(cfg *config.Config) bool {
	_, err := os.Stat(filepath.Join(cfg.DCS.Embedded.DataDir, restoredDir))
	return err == nil
}

// installRestored replaces the member's data with restored data, and retains the old data under
// another name. The member must not be running. It is safe to repeat after an interruption.
func installRestored(cfg *config.Config) error {
	if !wantsRestore(cfg) {
		return nil
	}
	dir := cfg.DCS.Embedded.DataDir
	from := filepath.Join(dir, restoredDir, "member")
	if _, err := os.Stat(from); err == nil {
		if err := renameData(dir, "replaced"); err != nil {
			return err
		}
		if err := os.Rename(from, filepath.Join(dir, "member")); err != nil {
			return fmt.Errorf("could not install the restored etcd data: %w", err)
		}
		if err := durable.SyncDir(dir); err != nil {
			return fmt.Errorf("could not install the restored etcd data: %w", err)
		}
	}
	// restoredDir comes last, because a retry skips this function once it is gone.
	for _, name := range []string{repairMark, "identity", restoredDir} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("could not install the restored etcd data: %w", err)
		}
	}
	return nil
}
