package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	sd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/app/sdnotify"
)

// service reports the node's status to systemd with the sd_notify protocol, for a unit with
// Type=notify. It does nothing if the process was not started by such a unit.
type service struct {
	logger      *slog.Logger
	loopTimeout time.Duration // maximum duration of one iteration of the node's loop

	mu            sync.Mutex
	currentEffect string // the effect in progress, or empty
	ready         bool   // READY=1 has been sent
	exiting       bool   // STOPPING=1 has been sent
}

func newService(logger *slog.Logger, timing ha.Timing) *service {
	// One of these two timeouts limits every step of the loop, except for unboundedEffects.
	return &service{logger: logger, loopTimeout: 3 * (timing.TTL + timing.ElectionTimeout)}
}

// unboundedEffects lists the node's operations (see ha.Effects) that are exempt from the loop
// timeout, because their duration depends on the size of the data or they have their own timeout.
var unboundedEffects = []string{"rejoin/", "bootstrap/", "server/promote"}

// effects returns the hooks that track which operation the node is currently performing.
func (s *service) effects() ha.Effects {
	set := func(name string) {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.currentEffect = name
	}
	return ha.Effects{Before: set, After: func(string) { set("") }}
}

// run sends status and watchdog notifications until ctx is canceled.
func (s *service) run(ctx context.Context, node interface{ Status() ha.NodeStatus }) {
	if os.Getenv("NOTIFY_SOCKET") == "" {
		return
	}
	interval := time.Second
	limit, err := sd.SdWatchdogEnabled(false)
	if err != nil {
		s.logger.WarnContext(ctx, "could not read the systemd watchdog settings", "error", err)
	}
	if limit > 0 {
		interval = min(interval, limit/3)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	lastStatus := ""
	for {
		select {
		case now := <-ticker.C:
			status := node.Status()
			if status.At.IsZero() {
				continue // The node has not completed its first iteration.
			}
			var messages []string
			if s.markReady() {
				messages = append(messages, sd.SdNotifyReady)
			}
			if text := statusLine(status); text != lastStatus {
				messages = append(messages, "STATUS="+text)
				lastStatus = text
			}
			if limit > 0 && s.makesProgress(now, status) {
				messages = append(messages, sd.SdNotifyWatchdog)
			}
			if s.stopsPostgres(now, status) {
				messages = append(messages, "EXTEND_TIMEOUT_USEC="+strconv.FormatInt(s.loopTimeout.Microseconds(), 10))
			}
			s.notify(ctx, messages...)
		case <-ctx.Done():
			return
		}
	}
}

// markReady marks the service as ready. It returns true on the first call, when systemd must be
// notified.
func (s *service) markReady() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := !s.ready
	s.ready = true
	return first
}

func (s *service) isReady() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ready
}

// reloading notifies systemd that a reload has started. The returned function notifies systemd that
// the reload has finished, successfully or not. Neither notification is sent before the service is
// ready.
func (s *service) reloading(ctx context.Context) (reloaded func()) {
	if !s.isReady() {
		return func() {}
	}
	s.notify(ctx, sd.SdNotifyReloading, strings.TrimSpace(sd.SdNotifyMonotonicUsec()))
	return func() { s.notify(ctx, sd.SdNotifyReady) }
}

// stopping notifies systemd that the process is shutting down, which can take a while.
func (s *service) stopping() {
	s.mu.Lock()
	s.exiting = true
	s.mu.Unlock()
	s.notify(context.Background(), sd.SdNotifyStopping)
}

// stopsPostgres reports whether the process is exiting and its node is still active. The node gives
// up by itself on a checkpoint or a shutdown that makes no progress, so TimeoutStopSec must not end
// one that takes longer.
func (s *service) stopsPostgres(now time.Time, status ha.NodeStatus) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.exiting && now.Sub(status.At) < s.loopTimeout/10
}

func (s *service) notify(ctx context.Context, messages ...string) {
	sdnotify.Send(ctx, s.logger, messages...)
}

// makesProgress reports whether the node's loop is still running. If the loop hangs, for example in
// a system call on a failed disk, the systemd watchdog must kill the process.
func (s *service) makesProgress(now time.Time, status ha.NodeStatus) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, prefix := range unboundedEffects {
		if strings.HasPrefix(s.currentEffect, prefix) {
			return true
		}
	}
	return now.Sub(status.At) < s.loopTimeout
}

// statusLine returns the text that "systemctl status" shows.
func statusLine(status ha.NodeStatus) string {
	text := status.Plan
	switch {
	case status.Term > 0:
		text = fmt.Sprintf("primary in term %d, timeline %d", status.Term, status.Server.Timeline)
	case status.Leader != "":
		text = fmt.Sprintf("%s, the primary is %s", status.Plan, status.Leader)
	}
	if status.Why != "" {
		text += "; " + status.Why
	}
	return strings.Join(strings.Fields(text), " ")
}
