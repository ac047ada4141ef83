package recovery

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/postgres/bindir"
	"github.com/pghad/pghad/internal/postgres/datadir"
	"github.com/pghad/pghad/internal/postgres/former"
	"github.com/pghad/pghad/internal/postgres/host"
	"github.com/pghad/pghad/internal/postgres/major"
	"github.com/pghad/pghad/internal/postgres/pitr"
	"github.com/pghad/pghad/internal/postgres/process"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// BackupRequest selects a backup and the place for its copy.
type BackupRequest struct {
	Commands config.Backup
	Target   pitr.Backup // only the fields of the recovery target
	Parent   string      // receives the directory for the copy
	// LocalWAL lets recovery continue with the WAL that this host's node has not archived yet.
	LocalWAL bool
}

// Recovered describes a recovered backup. The JSON format is stable.
type Recovered struct {
	BackupTime time.Time `json:"backup_time"`
	LastCommit time.Time `json:"last_commit,omitzero"` // missing if recovery has replayed no commit
}

// Text describes a backup that has passed VerifyBackup.
func (r *Recovered) Text() string {
	return fmt.Sprintf("the backup from %s recovers to %s, and every table is readable\n",
		r.BackupTime.Format(pitr.TimeLayout), r.reached().Format(pitr.TimeLayout))
}

func (r *Recovered) reached() time.Time { return cmp.Or(r.LastCommit, r.BackupTime) }

// VerifyBackup recovers a backup and reads every table, which also verifies the data checksums. Unless
// maxAge is zero, recovery must reach a commit from at most that long before the call.
func (o *Opener) VerifyBackup(ctx context.Context, request BackupRequest, maxAge time.Duration) (*Recovered, error) {
	began := time.Now()
	var verified *Recovered
	err := o.OpenBackup(ctx, request, func(server Server, recovered Recovered) error {
		// Recovery cannot distinguish the end of the archive from archiving that has stopped.
		if age := began.Sub(recovered.reached()); maxAge > 0 && age > maxAge {
			return fmt.Errorf("recovery ends at %s, which is %s ago; check that the cluster archives its WAL, or raise --max-age",
				recovered.reached().Format(pitr.TimeLayout), describeAge(age))
		}
		o.Say("reading every table")
		_, err := process.Programs{User: o.User}.Execute(ctx, process.Tool{
			Argv: []string{filepath.Join(server.BinDir, "pg_dumpall"), "--no-sync", "--file=" + os.DevNull},
			Env:  server.Env(),
		})
		if failure, is := errors.AsType[*process.ToolError](err); is { // The last line names only the database.
			return fmt.Errorf("could not read the recovered data: %s", strings.TrimSpace(failure.Output))
		}
		if err == nil {
			verified = &recovered
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return verified, nil
}

// OpenBackup recovers a backup in a scratch directory, calls use while a server runs on it, and deletes
// it. That server archives nothing, and runs no subscriptions or other background workers.
func (o *Opener) OpenBackup(ctx context.Context, request BackupRequest, use func(Server, Recovered) error) (err error) {
	if !slices.ContainsFunc(request.Commands.Command, func(argument string) bool { return strings.Contains(argument, "{dir}") }) {
		return task.Usage(errors.New("backup.command must be set, and must use {dir}; on a host without a node, add --settings"))
	}
	// Backup tools restore a tablespace to its original location, and so does the replay of its creation.
	if o.Node != nil && len(tablespaceLinks(o.Node.Postgres.DataDir)) > 0 {
		return task.Refused(errors.New("the backup would be restored into the tablespaces of this node; run the command on another host, with --settings"))
	}
	return o.withSocketDir(func(socketDir string) error {
		s, err := o.lockScratch(filepath.Join(request.Parent, "pghad.copy"), socketDir)
		if err != nil {
			return err
		}
		defer s.lock.Close() //nolint:errcheck // it is only a lock
		// A command that was killed has left its copy, and perhaps its server.
		if err := s.discard(); err != nil {
			return err
		}
		return errors.Join(s.open(ctx, request, use), s.discard())
	})
}

// scratch is the directory in which OpenBackup recovers.
type scratch struct {
	*Opener
	dir    string
	server pgctl.Config
	lock   *os.File
}

// These are the files in the scratch directory.
const (
	// scratchLock is never removed. It shows that the directory is pghad's own.
	scratchLock = "lock"
	// ownStorage exists once the copy's links are known to lead to its own files; see pitr.DropForeignLinks.
	ownStorage = "own-storage"
)

func (o *Opener) lockScratch(dir, socketDir string) (_ *scratch, err error) {
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	s := &scratch{Opener: o, dir: dir, server: pgctl.Config{
		DataDir:             filepath.Join(dir, "data"),
		StateDir:            filepath.Join(dir, "state"),
		SocketDir:           socketDir,
		ListenHost:          "localhost", // Recovery turns TCP off.
		Port:                port,
		Name:                "copy",
		User:                o.User.Name,
		ReplicationPassword: rand.Text(),
		NoGuard:             true,
		NoCommitModule:      true,
		Logger:              slog.New(slog.DiscardHandler),
	}}
	empty, errEmpty := host.IsEmptyDir(dir)
	own, errOwn := host.Exists(s.path(scratchLock))
	if err := errors.Join(errEmpty, errOwn); err != nil || !empty && !own {
		return nil, task.Refused(cmp.Or(err, errors.New(dir+" exists and is not from pghad open; choose another place with --scratch")))
	}
	if err := o.User.MakeDir(dir, 0o700); err != nil {
		return nil, err
	}
	if s.lock, err = os.OpenFile(s.path(scratchLock), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, fmt.Errorf("could not lock %s: %w", dir, err)
	}
	if syscall.Flock(int(s.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil {
		return nil, errors.Join(task.Refused(errors.New("another pghad open is using "+dir+"; wait for it, or choose another place with --scratch")), s.lock.Close())
	}
	return s, nil
}

func (s *scratch) path(name string) string { return filepath.Join(s.dir, name) }

// discard stops any process in the copy, and deletes the copy.
func (s *scratch) discard() error {
	data := s.server.DataDir
	if exists, err := host.Exists(data); err != nil || !exists {
		return cmp.Or(err, os.RemoveAll(s.server.StateDir))
	}
	s.useBinariesOf(data)
	if controller, err := pgctl.New(s.server); err == nil { // stops an interrupted recovery
		_ = controller.Close() // it was not used
	}
	if pid, err := process.Running(data); err != nil || pid != 0 {
		return errors.Join(fmt.Errorf("could not delete %s: stop the server that is running in it", data), err)
	}
	if err := s.deleteTablespaces(); err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(data), os.RemoveAll(s.server.StateDir))
}

// deleteTablespaces deletes the copy's files in tablespaces, if they are known to be its own.
func (s *scratch) deleteTablespaces() error {
	if own, err := host.Exists(s.path(ownStorage)); err != nil || !own {
		return err
	}
	keeper, err := former.New(former.Config{DataDir: s.server.DataDir, StateDir: s.server.StateDir, User: s.server.User, Logger: s.server.Logger})
	if err != nil {
		return err
	}
	if s.Node == nil || len(tablespaceLinks(s.Node.Postgres.DataDir)) == 0 { // The node may have created one since.
		if err := keeper.DeleteUnused(); err != nil {
			return err
		}
	}
	return s.User.RemoveDurably(s.path(ownStorage))
}

// useBinariesOf selects the binaries for the version of a data directory, or else the newest ones. It
// reports whether that is a change.
func (s *scratch) useBinariesOf(dataDir string) bool {
	version, _ := major.Version(dataDir) // 0 if it is unknown
	binDir, err := bindir.Resolve(s.BinDir, version)
	if err != nil || binDir == s.server.BinDir { // The controller reports missing binaries.
		return false
	}
	s.server.BinDir = binDir
	return true
}

// errUsed ends the review of a copy without the clean shutdown that it does not need.
var errUsed = errors.New("the copy is no longer needed")

func (s *scratch) open(ctx context.Context, request BackupRequest, use func(Server, Recovered) error) error {
	backup := request.Target
	backup.Command = replace.FillTarget(request.Commands.Command, backup.Target, backup.Value)
	backup.Progress = s.Say
	backup.Growing = true
	if command := request.Commands.RestoreCommand; command != "" {
		// pgBackRest would otherwise reject this directory, and share its queue with a node on this host.
		backup.RestoreCommand = "export PGBACKREST_PG1_PATH=\"$(pwd)\" PGBACKREST_ARCHIVE_ASYNC=n\n" + command
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var monitor sync.WaitGroup
	monitor.Go(func() { cancel(s.awaitLowSpace(ctx)) })
	defer monitor.Wait()
	defer cancel(nil)

	found, backupTime, err := s.copy(ctx, backup)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	s.server.Parameters = found.parameters()
	s.server.Superuser = cmp.Or(found.value(superuserKey), "postgres")
	if request.LocalWAL && s.Node != nil && sameSystem(s.Node.Postgres.DataDir, s.server.DataDir) {
		backup.FallbackWALDirs = []string{filepath.Join(s.Node.Postgres.DataDir, "pg_wal")}
	}
	recovered := Recovered{BackupTime: backupTime}
	backup.Recovered = func(lastCommit time.Time) { recovered.LastCommit = lastCommit.UTC() }
	var result error
	backup.Review = func() error {
		result = use(Server{SocketDir: s.server.SocketDir, Superuser: s.server.Superuser, BinDir: s.server.BinDir}, recovered)
		return errUsed
	}
	if err := s.restore(ctx, backup); !errors.Is(err, errUsed) {
		return cmp.Or(context.Cause(ctx), err)
	}
	return result
}

func sameSystem(a, b string) bool {
	idA, errA := datadir.ReadSystemID(a)
	idB, errB := datadir.ReadSystemID(b)
	return errA == nil && errB == nil && idA == idB
}

// copy restores the base backup without recovering it; see prepareCopy for the results.
func (s *scratch) copy(ctx context.Context, backup pitr.Backup) (backedUp, time.Time, error) {
	s.server.BinDir = s.BinDir
	if s.Node != nil { // The backup probably has the node's version.
		s.useBinariesOf(s.Node.Postgres.DataDir)
	} else {
		s.useBinariesOf(s.server.DataDir)
	}
	s.Say("recovering into " + s.server.DataDir)
	backup.CopyOnly = true
	err := s.restore(ctx, backup)
	if errors.Is(err, pg.ErrUnsupported) && s.useBinariesOf(s.server.DataDir) {
		s.Say("the backup is from another major version; starting again with its binaries")
		// The backup tool may refuse the files of the first attempt in a tablespace.
		if err := s.User.WriteFile(s.path(ownStorage), nil); err != nil {
			return backedUp{}, time.Time{}, err
		}
		if err := s.discard(); err != nil {
			return backedUp{}, time.Time{}, err
		}
		err = s.restore(ctx, backup)
	}
	if !errors.Is(err, pitr.ErrCopied) {
		return backedUp{}, time.Time{}, err
	}
	if err := s.User.WriteFile(s.path(ownStorage), nil); err != nil {
		return backedUp{}, time.Time{}, err
	}
	return prepareCopy(s.User, s.server.DataDir)
}

func (s *scratch) restore(ctx context.Context, backup pitr.Backup) error {
	controller, err := pgctl.New(s.server)
	if err != nil {
		return err
	}
	return errors.Join(controller.Restore(ctx, backup), controller.Close())
}

// awaitLowSpace returns an error before the copy fills its file system, on which a primary would crash.
// It returns nil when ctx is done.
func (s *scratch) awaitLowSpace(ctx context.Context) error {
	for timectx.Pause(ctx, time.Second/2) == nil {
		if free, size, err := durable.Space(s.dir); err == nil && free < durable.LowSpace(size)/2 {
			return fmt.Errorf("the recovery was canceled because only %d MB is free in %s; choose another place with --scratch", free>>20, s.dir)
		}
	}
	return nil
}
