package reach

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/benbjohnson/clock"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/timing"
	"github.com/pghad/pghad/pg"
)

// AccessEvery is the interval between a primary's checks of the replication role, in TTLs.
const AccessEvery = 3

// trialInterval is the interval between a standby's connection tests while they succeed, in TTLs.
// Each test needs a new backend, a TLS handshake and a password check, so it is expensive.
const trialInterval = 12

// replicaTrialInterval replaces trialInterval for the other replicas, because the cluster's health
// depends on those connections.
const replicaTrialInterval = 3

// AccessKeeper is the part of a pg.Controller that Access needs.
type AccessKeeper interface {
	KeepAccess(ctx context.Context) error
	TryAccess(ctx context.Context, up pg.Upstream, rewind bool) error
}

// Access checks the connections between servers that a failover would need.
type Access struct {
	Keeper AccessKeeper // nil disables the checks

	Timing timing.Timing
	Clock  clock.Clock
	Logger *slog.Logger

	kept keptAccess // the last check of the replication role; used only by Keep

	failed map[string]time.Time // since when connections to each node have failed; used only by Watch
	passed map[Target]time.Time // when each connection last worked; used only by Watch

	mu           sync.Mutex // protects the fields below
	targets      []Target   // the servers to test; empty unless the node is following
	role         []string   // problems with the replication role, on a primary
	trials       []string   // persistent connection failures, on a standby
	cannotFollow []string
}

// keptAccess records a primary's last check of the replication role.
type keptAccess struct {
	generation uint64
	role       pg.Role
	at         time.Time
	trouble    bool
}

// Target is a server that this node may have to follow.
type Target struct {
	Node    string
	Server  pg.Upstream
	Primary bool // also test the connection that pg_rewind needs
	// NoSessions means that the node reports a standby that refuses every connection. See
	// pg.Status.NoSessions.
	NoSessions bool
}

// Warnings returns the current connection problems.
func (a *Access) Warnings() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Concat(a.role, a.trials)
}

// Keep periodically verifies and repairs, on a primary, the role with which other servers connect.
func (a *Access) Keep(ctx context.Context, server pg.Status) {
	now := a.Clock.Now()
	kept := a.kept
	every := AccessEvery * a.Timing.TTL
	if kept.trouble {
		every = a.Timing.TTL / 2
	}
	sameServer := kept.generation == server.Generation && kept.role == server.Role
	checkedRecently := sameServer && now.Sub(kept.at) < every
	if a.Keeper == nil || checkedRecently {
		return
	}
	asked, cancel := timectx.With(ctx, a.Clock, a.Timing.Request, "checking the replication role")
	err := a.Keeper.KeepAccess(asked)
	cancel()
	if ctx.Err() != nil {
		return
	}
	a.kept = keptAccess{server.Generation, server.Role, now, err != nil}
	var warnings []string
	if err != nil {
		warnings = []string{err.Error()}
	}
	a.report(ctx, &a.role, warnings)
	a.report(ctx, &a.trials, nil)
	a.setCannotFollow(nil)
}

// report replaces the list of warnings that the noted argument points to. It logs a message when
// problems first appear, and another when they are resolved.
func (a *Access) report(ctx context.Context, noted *[]string, warnings []string) {
	a.mu.Lock()
	before := *noted
	*noted = warnings
	a.mu.Unlock()
	switch {
	case len(warnings) > 0 && len(before) == 0:
		a.Logger.WarnContext(ctx, "servers cannot connect to each other; replication would fail after a failover", "error", strings.Join(warnings, "; "))
	case len(warnings) == 0 && len(before) > 0:
		a.Logger.InfoContext(ctx, "servers can connect to each other again")
	}
}

// SetTargets sets the servers that a standby may have to follow.
func (a *Access) SetTargets(ctx context.Context, targets []Target) {
	a.report(ctx, &a.role, nil)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.targets = targets
}

// Watch periodically tests the connections that a standby would need after a failover. It runs
// outside the node's loop so that an unresponsive server cannot delay an election.
func (a *Access) Watch(ctx context.Context) {
	if a.Keeper == nil {
		return
	}
	for timectx.Sleep(ctx, a.Clock, a.Timing.TTL/2) == nil {
		a.try(ctx)
	}
}

// CannotFollow returns the other replicas for which at least two consecutive tests have failed. The
// result stays the same while the node is not following, so that an election can use it.
func (a *Access) CannotFollow() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.cannotFollow
}

// try tests the connections that are new, have failed or are due. A failure becomes a warning after two
// TTLs, by which time the record of a stopped node has expired.
func (a *Access) try(ctx context.Context) {
	a.mu.Lock()
	targets := a.targets
	a.targets = nil // a following node sets them again in every step
	a.mu.Unlock()
	failed := map[string]time.Time{}
	passed := map[Target]time.Time{}
	var warnings, cannotFollow []string
	for _, target := range targets {
		interval := replicaTrialInterval * a.Timing.TTL
		if target.Primary {
			interval = trialInterval * a.Timing.TTL
		}
		if at, ok := a.passed[target]; ok && a.Clock.Since(at) < interval {
			passed[target] = at
			continue
		}
		err := a.Keeper.TryAccess(ctx, target.Server, target.Primary)
		if ctx.Err() != nil {
			return
		}
		now := a.Clock.Now()
		if err == nil {
			passed[target] = now
			continue
		}
		since, again := a.failed[target.Node]
		if !again {
			since = now
		}
		failed[target.Node] = since
		if !target.Primary && (again || slices.Contains(a.CannotFollow(), target.Node)) {
			cannotFollow = append(cannotFollow, target.Node)
		}
		if now.Sub(since) >= 2*a.Timing.TTL {
			warnings = append(warnings, fmt.Sprintf("this node would be unable to follow %s: %s", target.Node, err))
		}
	}
	a.failed = failed
	a.passed = passed
	a.report(ctx, &a.trials, warnings)
	// After the loss of the primary, no replica streams, so none is a target.
	if slices.ContainsFunc(targets, func(t Target) bool { return !t.Primary }) {
		a.setCannotFollow(cannotFollow)
	}
}

func (a *Access) setCannotFollow(nodes []string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cannotFollow = nodes
}
