package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/durable"
	"github.com/pghad/pghad/internal/safeguard"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
	"github.com/pghad/pghad/pg/pgctl"
)

// Hosts that `pghad store repair` has declared lost may boot again with a majority of the old
// store, and elect a second primary. The lostWatch stops them at their first contact with a
// survivor.
//
// After an authenticated report, it stops the node and its server, and takes the node's member out
// of the old store. The node then starts again on the repaired store, where it either rejoins or
// becomes a stray; see safeguard.JudgeNode.
//
// A host that has also missed a replacement of the CA cannot authenticate any report. It stops too,
// but changes no data and only waits.

const (
	// inquiryInterval is the interval between queries to a member that responds. A repair is always
	// preceded by a time in which the member does not respond, and inquiryRetryInterval then applies.
	inquiryInterval      = 15 * time.Second
	inquiryRetryInterval = 2 * time.Second
)

// refusalFile names the member that has refused this node. It makes the wait outlast a reboot and
// an outage of that member.
const refusalFile = "refused-by"

// errFenced is the cause with which the lostWatch stops the node. The process keeps running.
var errFenced = errors.New("another member reports that the cluster has continued without this node")

func refusalPath(cfg *config.Config) string {
	return filepath.Join(cfg.DCS.Embedded.DataDir, refusalFile)
}

// refusedBy returns the content of refusalFile, or "" if there is none.
func refusedBy(cfg *config.Config) string {
	if cfg.DCS.Type != config.StoreEmbedded || cfg.DCS.Embedded.DataDir == "" {
		return ""
	}
	node, _ := os.ReadFile(refusalPath(cfg)) // The file is normally missing.
	return strings.TrimSpace(string(node))
}

// Refusal explains why this host's agent keeps PostgreSQL stopped although the store may be
// available, or returns "" if it does not.
func Refusal(cfg *config.Config) string { return describeRefusal(cfg, refusedBy(cfg)) }

func describeRefusal(cfg *config.Config, by string) string {
	if by == "" {
		return ""
	}
	return fmt.Sprintf("PostgreSQL stays stopped on %s, because %s uses a CA that has replaced the one on this host, so the cluster may have continued without this node; "+
		"run pghad list on %[2]s; to rejoin, create a bundle for %[1]s on the CA host and install it with pghad join; if %[2]s is no longer part of the cluster, delete %[3]s",
		cfg.Node, by, refusalPath(cfg))
}

// lostWatch owns the node's member of the embedded etcd, and decides whether the node may run.
type lostWatch struct {
	cfg    *config.Config
	logger *slog.Logger
	cancel context.CancelFunc
	done   sync.WaitGroup

	// Only the watch's goroutine uses these fields while it runs.
	member  *embedded.Member
	obeyed  string // the ID of the last repair that has stopped the node
	unsaved string // the content of refusalFile, if it could not be written

	mu       sync.Mutex // protects the fields below; never held while blocking
	leaving  string     // why the node must not run until its member has left the old store
	refusal  string     // why the node must not run for now
	mustStop bool       // the server must be stopped before the node runs again
	stopNode context.CancelCauseFunc
}

// startLostWatch takes over a running member, which is nil for an external store. The caller must
// call close.
func startLostWatch(ctx context.Context, cfg *config.Config, own *embedded.Member, logger *slog.Logger) *lostWatch {
	w := &lostWatch{cfg: cfg, logger: logger, member: own}
	ctx, w.cancel = context.WithCancel(ctx)
	if own != nil {
		w.fence(&w.refusal, Refusal(cfg))
		w.done.Go(func() { w.run(ctx) })
	}
	return w
}

// close stops the watch and the member.
func (w *lostWatch) close() {
	w.cancel()
	w.done.Wait()
	w.member.Close()
}

// run queries the recorded members until ctx is canceled.
func (w *lostWatch) run(ctx context.Context) {
	type answer struct {
		node   string
		report embedded.Report
		err    error
	}
	var monitor embedded.Monitor
	defer monitor.Close()
	due := map[string]time.Time{}
	for {
		nodes, known := embedded.Recorded(w.cfg)
		if by := w.refusedBy(); known && !slices.Contains(nodes, by) {
			w.setRefusal(ctx, "") // An operator has removed that member.
		} else {
			w.setRefusal(ctx, by) // An operator may have deleted the file.
		}
		nodes = slices.DeleteFunc(nodes, func(node string) bool { return time.Now().Before(due[node]) })
		answers := make(chan answer, len(nodes))
		for _, node := range nodes {
			go func() {
				report, err := monitor.Inquire(ctx, w.cfg, node)
				answers <- answer{node, report, err}
			}()
		}
		for range nodes { // Act on each answer at once, because other members may be slow to time out.
			switch a := <-answers; {
			case a.err != nil:
			case a.report.Refused:
				w.setRefusal(ctx, cmp.Or(w.refusedBy(), a.node))
			case w.obey(ctx, a.node, a.report):
				due[a.node] = time.Now().Add(inquiryInterval)
				if a.node == w.refusedBy() {
					w.setRefusal(ctx, "")
				}
			}
		}
		if timectx.AwaitTick(ctx, inquiryRetryInterval) != nil {
			return
		}
	}
}

func (w *lostWatch) refusedBy() string { return cmp.Or(w.unsaved, refusedBy(w.cfg)) }

// setRefusal records which member refuses this node. An empty name lets the node run again.
func (w *lostWatch) setRefusal(ctx context.Context, by string) {
	w.fence(&w.refusal, describeRefusal(w.cfg, by))
	var err error
	switch {
	case by == refusedBy(w.cfg):
	case by == "":
		err = durable.Remove(refusalPath(w.cfg))
	default:
		err = durable.WriteFile(refusalPath(w.cfg), []byte(by+"\n"))
	}
	if err == nil {
		w.unsaved = ""
	} else if w.unsaved != by {
		w.unsaved = by
		w.logger.WarnContext(ctx, "could not save that a member refuses this node; retrying", "error", err)
	}
}

// obey acts on a member's report. It returns false if the member must be queried again soon.
func (w *lostWatch) obey(ctx context.Context, from string, report embedded.Report) bool {
	state := embedded.NodeState(w.cfg)
	old := report.HasOldData(w.cfg)
	// A node that has accepted the repaired records is under their control. A node without records is
	// a replacement that only has the name of a lost one.
	repair, lost := safeguard.DeclaredLost(w.cfg.Node, state, report.Repairs)
	hasRecords := state.Remembered != ""
	alreadyObeyed := !old && repair.ID == w.obeyed
	if lost && hasRecords && !alreadyObeyed {
		w.obeyed = repair.ID
		w.fence(&w.leaving, fmt.Sprintf("%s reports that pghad store repair on %s has declared this node lost", from, repair.Node))
	}
	if old || w.member == nil {
		if err := w.leaveOldStore(ctx, report); err != nil {
			w.logger.ErrorContext(ctx, "could not leave the store from before the repair; retrying", "error", err)
			return false
		}
	}
	if len(report.Repairs) > 0 {
		w.fence(&w.leaving, "")
	}
	return true
}

// leaveOldStore restarts the member without its data.
func (w *lostWatch) leaveOldStore(ctx context.Context, report embedded.Report) error {
	w.member.Close()
	w.member = nil
	if err := report.RenameOldData(w.cfg); err != nil {
		return err // The member stays stopped, so that the old store cannot use it.
	}
	for {
		own, err := embedded.Start(ctx, w.cfg, w.logger)
		if err == nil {
			w.member = own
			return nil
		}
		w.logger.ErrorContext(ctx, "could not restart the embedded etcd member; retrying", "error", err)
		if err := timectx.Pause(ctx, inquiryRetryInterval); err != nil {
			return err
		}
	}
}

// fence sets or clears one of the reasons why the node must not run. A new reason stops the node.
func (w *lostWatch) fence(field *string, reason string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	changed := *field != reason
	*field = reason
	if !changed || reason == "" {
		return
	}
	w.logger.Error("stopping this node to prevent a second primary", "reason", reason)
	w.mustStop = true
	if w.stopNode != nil {
		w.stopNode(errors.Join(errFenced, ha.ExitPause.Cause())) // without a switchover in the old store
	}
}

// supervise calls the run function whenever the node may run, and cancels its context when the node
// must stop. It returns when the function has returned for another reason.
func (w *lostWatch) supervise(ctx context.Context, at localnode.Address, run func(ctx context.Context, again bool) error) error {
	for again := false; ; again = true {
		running, stop := context.WithCancelCause(ctx)
		var err error
		if w.awaitPermission(ctx, at, stop) {
			err = run(running, again)
		}
		stop(nil)
		if ctx.Err() != nil || !errors.Is(context.Cause(running), errFenced) {
			return err
		}
		if err != nil {
			w.logger.WarnContext(ctx, "node did not stop cleanly", "error", err)
		}
	}
}

// awaitPermission blocks until the node may run, and registers the function that stops it. It
// returns false if ctx is canceled first.
func (w *lostWatch) awaitPermission(ctx context.Context, at localnode.Address, stopNode context.CancelCauseFunc) bool {
	defer sdnotify.FeedWatchdog(ctx, w.logger)()
	for notified := ""; ; {
		w.mu.Lock()
		reason := cmp.Or(w.leaving, w.refusal)
		mustStop := w.mustStop
		w.mustStop = false
		if reason == "" && !mustStop {
			w.stopNode = stopNode
			w.mu.Unlock()
			return true
		}
		w.mu.Unlock()
		if reason != "" && reason != notified {
			notified = reason
			sdnotify.Waiting(ctx, w.logger, reason)
		}
		for mustStop {
			err := w.stopServer(ctx, at)
			mustStop = err != nil
			if mustStop {
				w.logger.ErrorContext(ctx, "could not stop PostgreSQL; retrying", "error", err)
				mustStop = timectx.Pause(ctx, inquiryRetryInterval) == nil
			}
		}
		if timectx.Pause(ctx, recordPollInterval) != nil {
			return false
		}
	}
}

// stopServer stops a server that the node has left running, as it does in maintenance mode, or that
// was running before the agent started.
func (w *lostWatch) stopServer(ctx context.Context, at localnode.Address) error {
	if running, err := localnode.ServerRunning(w.cfg); err != nil || !running {
		return err
	}
	controller, err := pgctl.New(localnode.ControllerConfig(w.cfg, at, "", w.logger))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	return errors.Join(controller.Stop(ctx, pg.StopImmediate), controller.Close())
}
