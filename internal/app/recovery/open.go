package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/statedir"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/postgres/conf"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
)

// Opener starts a private server on a copy of the data.
type Opener struct {
	Node   *config.Config // the database server on this host, or nil
	User   host.User
	BinDir string // as postgres.bin_dir
	Say    func(line string)
}

// Server is a running server that accepts connections only on a socket in a private directory.
type Server struct {
	SocketDir, Superuser, BinDir string
}

// port only names the socket.
const port = 5432

// Env returns the variables that lead PostgreSQL's client programs to the server.
func (s Server) Env() []string {
	return []string{"PGHOST=" + s.SocketDir, "PGPORT=" + strconv.Itoa(port), "PGUSER=" + s.Superuser, "PGDATABASE=postgres"}
}

// withSocketDir calls use with a directory that only the server's user can enter.
func (o *Opener) withSocketDir(use func(dir string) error) error {
	dir, err := os.MkdirTemp("", "pghad-open-")
	if err != nil {
		return fmt.Errorf("could not create a directory for the socket: %w", err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // a leftover directory is harmless
	if err := o.User.Own(dir); err != nil {
		return err
	}
	return use(dir)
}

// OpenDirectory runs a standby without an upstream on a data directory, and calls use once it has
// replayed all of its WAL. A standby runs no subscriptions or jobs, and leaves the data usable for --undo.
func (o *Opener) OpenDirectory(ctx context.Context, dir string, use func(Server) error) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	version, err := major.Version(dir)
	if err != nil {
		return task.Exit(task.ExitUsage, fmt.Errorf("could not open %s: %w", dir, err))
	}
	binDir, err := bindir.Resolve(o.BinDir, version)
	if err != nil {
		return err
	}
	if err := o.checkIndependent(dir); err != nil {
		return task.Refused(fmt.Errorf("could not open %s: %w", dir, err))
	}
	// In a snapshot of a running node, the file names the node's server, which would prevent the start.
	if err := o.User.RemoveDurably(filepath.Join(dir, datadir.LockFile)); err != nil {
		return err
	}
	if err := o.User.WriteFile(datadir.SignalPath(dir), nil); err != nil {
		return err
	}
	found := readBackedUp(dir)
	return o.withSocketDir(func(socketDir string) error {
		if err := o.User.WriteFile(filepath.Join(socketDir, conf.HBAFile), []byte("local all all trust\n")); err != nil {
			return err
		}
		server := Server{SocketDir: socketDir, BinDir: binDir, Superuser: cmp.Or(found.value(superuserKey), "postgres")}
		return o.runStandby(ctx, dir, server, standbyOptions(dir, socketDir, version), use)
	})
}

// checkIndependent returns an error if a server on the directory could change the files of another.
func (o *Opener) checkIndependent(dir string) error {
	if pid, err := process.Running(dir); err != nil || pid != 0 {
		return cmp.Or(err, fmt.Errorf("a server with PID %d is running on it", pid))
	}
	if o.Node != nil && sameFile(dir, o.Node.Postgres.DataDir) {
		if statedir.AgentRunning(o.Node) {
			return errors.New("it is the data of this node; stop pghad first")
		}
		return nil // After an upgrade, the node's data is the one that may use the shared files.
	}
	for _, link := range storageLinks(dir) {
		for _, used := range o.nodeLinks() {
			if sameFile(link, used) {
				return fmt.Errorf("%s leads to a directory that this node uses; copy that directory too, and change the link", link)
			}
		}
	}
	for _, root := range append(tablespaceLinks(dir), filepath.Join(dir, "base")) {
		if err := filepath.WalkDir(root+"/", checkNotLinked); err != nil {
			return err
		}
	}
	return nil
}

// checkNotLinked rejects the files that a major upgrade has linked to the live tables.
func checkNotLinked(path string, entry fs.DirEntry, err error) error {
	if err != nil || !entry.Type().IsRegular() {
		return err
	}
	info, err := entry.Info()
	if err != nil {
		return err
	}
	if stat, ok := info.Sys().(*syscall.Stat_t); !ok || stat.Nlink > 1 {
		return fmt.Errorf("%s is a hard link, and a server would corrupt the data that shares it; "+
			"after a major upgrade, open the old data on the replica that pghad list names", path)
	}
	return nil
}

func sameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// tablespaceLinks returns the paths in pg_tblspc that lead out of a data directory.
func tablespaceLinks(dir string) (links []string) {
	entries, _ := os.ReadDir(filepath.Join(dir, "pg_tblspc")) // No server starts without that directory.
	for _, entry := range entries {
		if !entry.IsDir() {
			links = append(links, filepath.Join(dir, "pg_tblspc", entry.Name()))
		}
	}
	return links
}

// storageLinks returns the paths that may lead out of a data directory.
func storageLinks(dir string) []string {
	return append(tablespaceLinks(dir), filepath.Join(dir, "pg_wal"))
}

func (o *Opener) nodeLinks() []string {
	if o.Node == nil {
		return nil
	}
	return storageLinks(o.Node.Postgres.DataDir)
}

// standbyOptions returns the command line of the server. It overrides the files in the directory, which
// have a node's settings.
func standbyOptions(dir, socketDir string, version int) []string {
	options := []string{
		"-D", dir, "--data_directory=" + dir, "--external_pid_file=",
		"--hba_file=" + filepath.Join(socketDir, conf.HBAFile), "--ident_file=" + os.DevNull,
		"--listen_addresses=", "--port=" + strconv.Itoa(port), `--unix_socket_directories="` + socketDir + `"`, "--ssl=off",
		// A copy of a replica would connect to the primary under that replica's name.
		"--primary_conninfo=", "--restore_command=", "--archive_mode=off", "--archive_cleanup_command=",
		"--hot_standby=on", "--recovery_min_apply_delay=0", "--recovery_target_action=pause", "--max_logical_replication_workers=0",
		// Retained data can have WAL that is not archived yet, which a restartpoint would remove.
		"--wal_keep_size=1TB",
		"--shared_buffers=128MB", "--huge_pages=off", "--logging_collector=off", "--log_destination=stderr",
	}
	if version < 16 {
		options = append(options, "--promote_trigger_file=")
	}
	if version < 15 { // Debian sets an absolute path.
		options = append(options, "--stats_temp_directory=pg_stat_tmp")
	}
	files := conf.Files{DataDir: dir, Version: version * 10000}
	required := datadir.LeastRequired(dir)
	for _, name := range files.WrittenLimits().Below(required) {
		options = append(options, fmt.Sprintf("--%s=%d", name, required[name]))
	}
	return options
}

const (
	// replayTimeout is how long a start may last without reaching another WAL file or logging anything.
	replayTimeout = 5 * time.Minute
	// stopTimeout limits the shutdown of a standby, which then recovers at its next start.
	stopTimeout  = 2 * time.Minute
	pollInterval = 100 * time.Millisecond
)

func (o *Opener) runStandby(ctx context.Context, dir string, server Server, options []string, use func(Server) error) error {
	// An interrupt must lead to a clean shutdown, and Ctrl-C in psql to none.
	lifetime, kill := context.WithCancel(context.WithoutCancel(ctx))
	defer kill()
	starting, exited := context.WithCancelCause(ctx)
	defer exited(nil)
	var pid atomic.Int64
	var logged atomic.Uint64
	done := make(chan struct{})
	go func() {
		defer close(done)
		_, err := process.Programs{User: o.User}.Execute(lifetime, process.Tool{
			Argv:    append([]string{filepath.Join(server.BinDir, "postgres")}, options...),
			Started: func(started int) { pid.Store(int64(started)) },
			Line: func(line string) {
				if !strings.Contains(line, "FATAL") { // Each attempt to connect logs such a line.
					logged.Add(1)
				}
			},
		})
		pid.Store(0)
		exited(cmp.Or(err, errors.New("the server has exited")))
	}()
	defer func() {
		if postmaster := int(pid.Load()); postmaster != 0 && syscall.Kill(postmaster, syscall.SIGINT) == nil {
			defer time.AfterFunc(stopTimeout, kill).Stop()
		} else {
			kill()
		}
		<-done
	}()
	starting, cancel := timectx.WhileAdvancing(starting, clock.New(), replayTimeout, "the replay of the WAL", func() uint64 {
		return logged.Load() + uint64(crc32.ChecksumIEEE([]byte(process.RecoveringFile(dir))))
	})
	defer cancel()
	if err := awaitReplay(starting, server); err != nil {
		return task.Failed(fmt.Errorf("could not open %s: %w", dir, err))
	}
	return use(server)
}

// awaitReplay waits until a standby has run out of WAL. It accepts connections before that, without the
// last commits.
func awaitReplay(ctx context.Context, server Server) error {
	for {
		state, err := startupState(ctx, server)
		switch {
		case state == "RecoveryRetrieveRetryInterval":
			return nil
		case state == "RecoveryPause":
			return errors.New("replay has paused; remove any recovery target from its files, or raise limits such as max_connections there")
		case strings.HasPrefix(client.SQLState(err), "28"), client.SQLState(err) == "3D000": // The role or database is missing.
			return err
		case timectx.Pause(ctx, pollInterval) != nil:
			return task.StopReason(ctx)
		}
	}
}

// startupState returns the wait event of the process that replays the WAL.
func startupState(ctx context.Context, server Server) (string, error) {
	conn, err := client.Dial(ctx, client.Address{Host: server.SocketDir, Port: port, User: server.Superuser, Database: "postgres"}, map[string]string{})
	if err != nil {
		return "", err
	}
	defer conn.Close(ctx) //nolint:errcheck // the query has finished
	rows, err := client.Query(ctx, conn, "SELECT wait_event FROM pg_catalog.pg_stat_activity WHERE backend_type = 'startup'")
	if err != nil || len(rows) == 0 {
		return "", err
	}
	return rows[0][0], nil
}
