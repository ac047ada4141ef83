package process

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/pghad/pghad/internal/timectx"
)

// ErrNotClean is wrapped by the error of a shutdown that had to be immediate. The server has stopped,
// and its next start performs crash recovery.
var ErrNotClean = errors.New("it was shut down immediately")

const (
	// senderPatience is how long walsenders may block a shutdown. Their clients lose nothing, because
	// they continue from the same server after its restart.
	senderPatience = 300 * time.Millisecond
	// archivePatience is how long a running archive command may postpone a shutdown. Clients are
	// served in the meantime.
	archivePatience = 30 * time.Second
	// reportDelay is the duration of a wait that is worth reporting.
	reportDelay = time.Second
)

// Shutdown is the planned stop of a server that has no controller. Like Controller.Yield in pgctl, it
// does not let walsenders or the archiver prolong the downtime.
type Shutdown struct {
	DataDir string
	// Patience is how long the server may make no progress, in a fast and then in an immediate shutdown.
	Patience time.Duration
	// Report receives a line for each thing that the shutdown waits for or terminates.
	Report func(line string)

	senders    SenderWatch
	began      time.Time
	work       uint64
	progressed time.Time // when work last changed
	immediate  error     // why the shutdown became immediate
	reported   []string
}

// Run stops the server, if one is running, and returns when its postmaster has exited.
func (s *Shutdown) Run(ctx context.Context) error {
	postmaster, err := Running(s.DataDir)
	if err != nil || postmaster == 0 {
		return err
	}
	if err := s.finishArchiving(ctx, postmaster); err != nil {
		return err
	}
	s.began = time.Now()
	s.progressed = s.began
	if err := StopServer(ctx, slog.New(slog.DiscardHandler), syscall.SIGINT, s.supervise); err != nil {
		return err
	}
	return s.immediate
}

// finishArchiving lets a running archive command finish, because a terminated one may leave an incomplete
// file in the archive. After SIGTERM, the archiver starts no further command, not even during the
// shutdown. The server archives the remaining files after its next start.
func (s *Shutdown) finishArchiving(ctx context.Context, postmaster int) error {
	for _, child := range childrenOf(postmaster) {
		if child.kind == "archiver" {
			_ = syscall.Kill(child.PID, syscall.SIGTERM) // The process may have exited.
		}
	}
	began := time.Now()
	for len(ArchiveCommand(postmaster)) > 0 && time.Since(began) < archivePatience {
		if time.Since(began) > reportDelay {
			s.report("waiting for archive_command to finish; clients can still write")
		}
		if err := timectx.Pause(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("could not stop PostgreSQL: %w", err)
		}
	}
	return nil
}

// supervise ends whatever delays the shutdown. It returns the PID of the postmaster, or zero once that
// has exited.
func (s *Shutdown) supervise() (int, error) {
	postmaster, err := Running(s.DataDir)
	if err != nil || postmaster == 0 {
		return 0, err
	}
	if s.senders.Postmaster != postmaster {
		s.senders = SenderWatch{Postmaster: postmaster, DataDir: s.DataDir}
		return postmaster, nil // It has not been signaled yet.
	}
	now := time.Now()
	children := childrenOf(postmaster)
	if s.senders.BlockedFor(now) >= senderPatience {
		s.endSenders(children)
	}
	if EndArchiving(postmaster) {
		s.report("terminated archive_command, which delayed the shutdown; check the archive for an incomplete file")
	}
	awaited := awaitedAmong(children)
	if now.Sub(s.began) > reportDelay {
		s.report("waiting for " + awaited)
	}
	if work := Work(postmaster, true).Counter(); work != s.work {
		s.work = work
		s.progressed = now
	}
	if now.Sub(s.progressed) > s.Patience {
		return postmaster, s.escalate(postmaster, awaited)
	}
	return postmaster, nil
}

// endSenders terminates the walsenders. One whose send buffer is full needs a second signal, which it
// gets from the next call.
func (s *Shutdown) endSenders(children []titled) {
	for _, child := range children {
		if child.kind == "walsender" {
			s.report("disconnected " + child.describe() + ", which delayed the shutdown")
			_ = syscall.Kill(child.PID, syscall.SIGTERM) // The process may have exited.
		}
	}
}

// escalate turns a fast shutdown into an immediate one, whose crash recovery ends the downtime sooner
// than more waiting. It returns an error if the shutdown is immediate already.
func (s *Shutdown) escalate(postmaster int, awaited string) error {
	stuck := fmt.Sprintf("PostgreSQL waited %s for %s without progress", s.Patience, awaited)
	if s.immediate != nil {
		return errors.New(stuck + ", even in an immediate shutdown; check its disks")
	}
	s.immediate = fmt.Errorf("%s, so %w", stuck, ErrNotClean)
	s.report(s.immediate.Error())
	s.progressed = time.Now()
	_ = syscall.Kill(postmaster, syscall.SIGQUIT) // The process may have exited.
	return nil
}

func (s *Shutdown) report(line string) {
	const limit = 50 // A server can have thousands of sessions.
	if len(s.reported) < limit && !slices.Contains(s.reported, line) {
		s.reported = append(s.reported, line)
		s.Report(line)
	}
}

// awaitedAmong describes what a shutdown is waiting for. It ends the sessions and workers first, and
// then writes its checkpoint.
func awaitedAmong(children []titled) string {
	exitLast := []string{"", "checkpointer", "walsender", "archiver", "logger", "stats", "io"}
	for _, child := range children {
		if !slices.Contains(exitLast, child.kind) {
			return child.describe()
		}
	}
	return "the shutdown checkpoint"
}

// describe names a process by the start of its title. For a client, that has the role and the address.
func (t titled) describe() string {
	client, _, _ := strings.Cut(t.Activity, "(")
	return fmt.Sprintf("process %d (%s)", t.PID, strings.TrimSpace(t.kind+" "+client))
}
