package daemon

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/s3"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// storeView holds the results of the store checks at startup.
type storeView struct {
	warnings []config.Problem // risky settings
	err      error            // why the store is unavailable
	binDir   string           // binaries of the cluster's version, for a new node without bin_dir
	created  bool             // the cluster exists
	primary  pg.Upstream      // the zero value if unknown or if it is this node
	agent    bool             // an agent for this node is running on this host
	witness  bool             // the cluster has a witness
	records  record.Cluster   // empty if the store is unavailable
}

// checkStore runs the startup checks that involve the store. If the try argument is true, it also
// tests the store operations that locks need, which takes several writes. An agent that finds its
// server already running skips these tests, because the agent must finish starting before the lease
// expires.
func checkStore(ctx context.Context, cfg *config.Config, store dcs.Store, try bool) (seen storeView, err error) {
	if seen.err, err = checkCluster(ctx, cfg, store); err != nil || seen.err != nil {
		return seen, err
	}
	now, err := stores.ReadRecords(ctx, cfg, store)
	if err != nil {
		seen.err = err
		return seen, nil //nolint:nilerr // the node retries
	}
	seen.records = now
	seen.created, seen.primary = now.Initialize.Value != "", primaryOf(cfg, now)
	seen.witness = slices.ContainsFunc(clusterstate.Nodes(now), func(node string) bool { return clusterstate.IsWitness(now, node) })
	var bucket []config.Problem
	if try {
		if bucket, err = checkBucket(ctx, cfg, store, seen.created); err != nil {
			return seen, err
		}
	}
	if member, there := now.Member(cfg.Node); there {
		seen.agent = member.Place == statedir.Place(cfg)
	}
	written := "" // Write nothing under the cluster's prefix before the cluster exists.
	if seen.created {
		written = now.Keys.Prefix() + "checks/" + cfg.Node
	}
	if try {
		seen.warnings, seen.err, err = checkSession(ctx, cfg, store, written)
	}
	if err != nil || seen.err != nil {
		return seen, err
	}
	if seen.binDir, err = binariesToJoin(cfg, now); err != nil {
		return seen, err
	}
	seen.warnings = slices.Concat(seen.warnings, bucket, checkOthers(cfg, now))
	return seen, nil
}

// checkBucket tests whether an S3 bucket provides the conditional writes that prevent two leaders.
// For an existing cluster, problems that only cost money or time are warnings.
func checkBucket(ctx context.Context, cfg *config.Config, store dcs.Store, created bool) (warnings []config.Problem, err error) {
	const key = "dcs.bucket"
	bucket, is := store.(*s3.Store)
	if !is {
		return nil, nil
	}
	switch err := bucket.Check(ctx); {
	case err == nil:
		return nil, nil
	case errors.Is(err, s3.ErrVersions):
		warning := cfg.Remark(key, err.Error()+"; use a bucket without versioning or, on Amazon S3, a lifecycle rule that removes noncurrent versions after one day")
		if cfg.DCS.Endpoints == nil || created {
			return []config.Problem{warning}, nil
		}
		return nil, cfg.Problem(key, warning.Sentence)
	case errors.Is(err, s3.ErrUnconditional), errors.Is(err, s3.ErrNotAtomic), errors.Is(err, s3.ErrTooFew) && !created:
		return nil, cfg.Problem(key, err.Error())
	default:
		return []config.Problem{cfg.Remark(key, "could not test whether the bucket is suitable as a store: "+err.Error())}, nil
	}
}

// checkSession briefly opens a store session, as a lock would. This is the only way to learn
// whether the store grants the configured TTL. If the written argument names a key, checkSession
// also writes that key to test write permission, because etcd grants sessions to any user. No node
// reads the key, and it is deleted with the session.
func checkSession(ctx context.Context, cfg *config.Config, store dcs.Store, written string) (warnings []config.Problem, storeErr, err error) {
	const key = "timing.ttl"
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	session, err := store.NewSession(requestCtx, cfg.Timing.TTL)
	switch {
	case errors.Is(err, dcs.ErrInvalid):
		return nil, nil, cfg.Problem(key, fmt.Sprintf("rejected by the store: %s; lower it, or raise the limit on every store server",
			strings.TrimSuffix(err.Error(), ": "+dcs.ErrInvalid.Error())))
	case err != nil:
		return nil, err, nil // The node retries.
	}
	defer session.Close(requestCtx) //nolint:errcheck // the session expires anyway
	if written != "" {
		if _, err := store.Commit(requestCtx, dcs.Txn{Then: []dcs.Op{{Key: written, Session: session.ID()}}}); err != nil {
			return nil, err, nil // The node retries.
		}
	}
	if granted := session.TTL(); granted > cfg.Timing.TTL {
		warnings = append(warnings, cfg.Remark(key, fmt.Sprintf("%s is below the store's minimum of %s, "+
			"so the locks of a failed node expire later than configured; raise it, or lower the store's minimum", cfg.Timing.TTL, granted)))
	}
	return warnings, nil, nil
}

// checkGuard rejects the setting "on_exit: keep" if PostgreSQL runs without a guard.
func checkGuard(cfg *config.Config) error {
	if cfg.OnExit == string(ha.ExitKeep) && guardOf(cfg) == nil {
		return cfg.Problem("on_exit", "keep requires a guard process, which is available only on Linux and without postgres.commands.start; set on_exit: stop")
	}
	return nil
}

// checkDataDir verifies that the path is usable as a data directory. The directory or its parent
// must be writable, because clones are created there.
func checkDataDir(cfg *config.Config) error {
	const key = "postgres.data_dir"
	dir := cfg.Postgres.DataDir
	exists, err := checkDirectory(cfg, key, dir)
	if err != nil {
		return err
	}
	parent := filepath.Dir(dir)
	if err := unix.Access(parent, unix.W_OK|unix.X_OK); err != nil && (!exists || unix.Access(dir, unix.W_OK|unix.X_OK) != nil) {
		return cfg.Problem(key, fmt.Sprintf("directory %s is not writable (%v), so clones cannot be created there; "+
			"make it writable by the user that runs pghad, or use a subdirectory", parent, err))
	}
	if !exists {
		return nil
	}
	entries, err := os.ReadDir(dir)
	switch {
	case err != nil:
		return cfg.Problem(key, fmt.Sprintf("%v; %s", err, permissionHint(dir, os.Geteuid())))
	case len(entries) == 0:
		return nil
	}
	// If the node has run here before, it can repair an incomplete data directory.
	for _, path := range []string{filepath.Join(dir, "PG_VERSION"), filepath.Join(cfg.Postgres.StateDir, "state.json")} {
		if _, err := os.Stat(path); err == nil {
			return nil
		}
	}
	return cfg.Problem(key, dir+" is not empty and is not a PostgreSQL data directory; empty it, or choose another path")
}

func checkStateDir(cfg *config.Config) error {
	return checkWritable(cfg, "postgres.state_dir", cfg.Postgres.StateDir)
}

func checkWitnessDir(cfg *config.Config) error {
	if !cfg.Witness.Enabled {
		return nil
	}
	if filepath.Dir(cfg.Witness.Dir) == cfg.Postgres.StateDir { // which may not exist yet
		return nil
	}
	return checkWritable(cfg, "witness.dir", cfg.Witness.Dir)
}

// checkWritable verifies that a directory is writable or can be created.
func checkWritable(cfg *config.Config, key, dir string) error {
	exists, err := checkDirectory(cfg, key, dir)
	if err != nil {
		return err
	}
	if !exists {
		dir = filepath.Dir(dir)
	}
	if err := unix.Access(dir, unix.W_OK|unix.X_OK); err != nil {
		return cfg.Problem(key, fmt.Sprintf("directory %s is not writable (%v); make it writable by the user that runs pghad", dir, err))
	}
	return nil
}

// checkDirectory verifies that dir is a directory or that its parent exists. It reports whether dir
// exists.
func checkDirectory(cfg *config.Config, key, dir string) (exists bool, err error) {
	info, err := os.Stat(dir)
	switch {
	case err == nil && info.IsDir():
		return true, nil
	case err == nil:
		return false, cfg.Problem(key, dir+" is not a directory; choose another path")
	case !errors.Is(err, os.ErrNotExist):
		return false, cfg.Problem(key, fmt.Sprintf("%v; specify a directory that pghad can access", err))
	}
	if _, err := os.Stat(filepath.Dir(dir)); err != nil {
		return false, cfg.Problem(key, filepath.Dir(dir)+" does not exist; create it, or choose another path")
	}
	return false, nil
}

// permissionHint tells the operator how to make an unreadable directory accessible to the user with
// the given ID. It never suggests running as root, because PostgreSQL refuses to run as root.
func permissionHint(dir string, uid int) string {
	name := func(uid int) string {
		if account, err := user.LookupId(strconv.Itoa(uid)); err == nil {
			return account.Username
		}
		return strconv.Itoa(uid)
	}
	info, err := os.Stat(dir)
	if err != nil {
		return "make it readable by the user that runs pghad"
	}
	if owner, ok := info.Sys().(*syscall.Stat_t); ok && owner.Uid != 0 && int(owner.Uid) != uid {
		return fmt.Sprintf("it is owned by %s; run pghad as that user", name(int(owner.Uid)))
	}
	return fmt.Sprintf("change its owner to the PostgreSQL user: chown -R %s: %s", name(uid), dir)
}

// checkLog verifies that the directory of postgres.log exists. The default log file is in the state
// directory.
func checkLog(cfg *config.Config) error {
	dir := filepath.Dir(cfg.Postgres.Log)
	if cfg.Postgres.Log == "" || dir == cfg.Postgres.StateDir {
		return nil
	}
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return cfg.Problem("postgres.log", dir+" is not a directory; create it, or choose another path")
	}
	return nil
}

// serverRunning reports whether a server is running in the node's data directory.
func serverRunning(cfg *config.Config) (bool, error) {
	if cfg.Witness.Enabled {
		return false, nil
	}
	pid, err := pgctl.Running(cfg.Postgres.DataDir)
	if err != nil {
		return false, cfg.Problem("postgres.data_dir", err.Error())
	}
	return pid != 0, nil
}

// checkCluster rejects data whose system identifier is not the cluster's. If the store is
// unavailable, the node performs this check later.
func checkCluster(ctx context.Context, cfg *config.Config, store dcs.Store) (storeErr, err error) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return nil, cfg.Problem("cluster", err.Error())
	}
	requestCtx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	kv, err := store.Get(requestCtx, keys.Initialize())
	if errors.Is(err, dcs.ErrNotFound) {
		return nil, nil // The cluster does not exist yet.
	}
	if err != nil {
		return err, nil // The node retries.
	}
	if cfg.Witness.Enabled {
		return nil, nil // The node compares the identifier of its WAL.
	}
	recorded := strings.TrimSpace(string(kv.Value))
	own, err := systemID(cfg.Postgres.DataDir)
	switch {
	case errors.Is(err, os.ErrNotExist) || recorded == "":
		return nil, nil // There is no data yet, or the record is empty.
	case err != nil:
		return nil, cfg.Problem("postgres.data_dir", fmt.Sprintf("%v; specify a PostgreSQL data directory or an empty directory", err))
	case own != recorded:
		if _, _, err := journal.Upgraded(ctx, cfg); err == nil {
			return nil, nil // The next start records the upgrade.
		}
		remedy := "correct the data directory or the cluster name"
		if statedir.HasState(cfg) {
			remedy += "; to change the major version of PostgreSQL, use pghad upgrade"
		}
		return nil, cfg.Problem("postgres.data_dir", fmt.Sprintf(
			"%s contains data of another cluster (system identifier %s, but cluster %s has %s); %s",
			cfg.Postgres.DataDir, own, cfg.Cluster, recorded, remedy))
	}
	return nil, nil
}

// systemID reads the system identifier, which has been the first field of pg_control since
// PostgreSQL 8.
func systemID(dataDir string) (string, error) {
	path := filepath.Join(dataDir, "global", "pg_control")
	file, err := os.Open(path) //nolint:gosec // the path comes from the configuration
	if err != nil {
		return "", fmt.Errorf("could not open the control file: %w", err)
	}
	defer file.Close() //nolint:errcheck // read only
	var raw [8]byte
	if _, err := io.ReadFull(file, raw[:]); err != nil {
		return "", fmt.Errorf("could not read control file %s: %w", path, err)
	}
	return strconv.FormatUint(binary.NativeEndian.Uint64(raw[:]), 10), nil
}
