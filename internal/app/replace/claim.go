package replace

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/replace/journal"
	"github.com/pghad/pghad/internal/app/sdnotify"
	"github.com/pghad/pghad/internal/app/stores"
	"github.com/pghad/pghad/internal/timectx"
)

// Restored data takes effect only while no other node is active. The embedded store, however, is
// available only while a majority of the agents run, and those agents would elect a primary on
// their old data, which makes the restore void. The restored node therefore takes a lock, the claim,
// even before its recovery has finished. The other agents stop their nodes and keep their store
// members running until the claim is released. The claim expires if the restored node dies.

// claimKey returns the key of the claim lock. It is located under the generation key, so that a
// watch on the generation key also reports changes to the lock.
func claimKey(keys record.Keys) string { return keys.Generation() + "/claim" }

// hasLivePrimary reports whether a node is the leader or is streaming. Such a node ignores the
// claim: the cluster may be accepting commits, so the replacement must become void instead.
func hasLivePrimary(status ha.NodeStatus) bool { return status.Term != 0 || status.Server.Streams() }

// ClaimGrace delays the first term after the embedded store has become available. All agents reach
// the store at about the same time, and the last primary needs no other node to start a term. Without
// the delay, it could make a restore void before the restored node has had a chance to take the claim.
type ClaimGrace struct {
	period time.Duration
	over   chan struct{}
	// halfOver ends the wait of a primary that resumes its leadership. It must come ahead of the other
	// nodes' elections, which would empty its unlogged tables.
	halfOver chan struct{}
	cancel   context.CancelFunc
}

const (
	// maxClaimGrace covers the reconnection of the restored node's store client and two requests.
	maxClaimGrace = 2 * time.Second
	// availableStoreLatency is the time within which a store that has a majority is expected to
	// respond to the agent's first request.
	availableStoreLatency = 500 * time.Millisecond
)

// StartClaimGrace starts to wait for the store. There is no grace period if the store is external or
// is already available. The caller must call Stop.
func StartClaimGrace(ctx context.Context, cfg *config.Config, store dcs.Store) *ClaimGrace {
	g := &ClaimGrace{period: min(maxClaimGrace, cfg.Timing.TTL/4), over: make(chan struct{}), halfOver: make(chan struct{})}
	ctx, g.cancel = context.WithCancel(ctx)
	go func() {
		var half time.Duration
		if cfg.DCS.Type == config.StoreEmbedded && awaitStore(ctx, cfg, store) > availableStoreLatency {
			half = g.period / 2
		}
		for _, end := range []chan struct{}{g.halfOver, g.over} {
			_ = timectx.Pause(ctx, half) // only fails during a shutdown
			close(end)
		}
	}()
	return g
}

// awaitStore blocks until the store responds or ctx is done, and returns how long that took.
func awaitStore(ctx context.Context, cfg *config.Config, store dcs.Store) time.Duration {
	began := time.Now()
	for {
		if _, err := stores.ReadRecords(ctx, cfg, store); err == nil || timectx.Pause(ctx, recordPollInterval) != nil {
			return time.Since(began)
		}
	}
}

// Stop ends the grace period.
func (g *ClaimGrace) Stop() {
	g.cancel()
	<-g.over
}

// wait blocks until end, one of the grace period's channels, is closed, but for no longer than the period.
func (g *ClaimGrace) wait(end <-chan struct{}) {
	select {
	case <-end:
	case <-time.After(g.period):
	}
}

const recordPollInterval = 500 * time.Millisecond

// claimHolder returns the name of the node that holds the claim lock, or an empty string if no
// other node holds it.
func claimHolder(ctx context.Context, cfg *config.Config, store dcs.Store) string {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
	defer cancel()
	if kv, err := store.Get(ctx, claimKey(keys)); err == nil && string(kv.Value) != cfg.Node {
		return string(kv.Value)
	}
	return ""
}

// restoringNode returns the node whose restore this node must wait for, or an empty string. That is
// the holder of the claim or, in a store without a cluster, the node that has announced a restore. The
// announcement outlasts the command, even one that has failed: it shows that the cluster has data
// elsewhere, so no node may create an empty one.
func restoringNode(ctx context.Context, cfg *config.Config, store dcs.Store) string {
	if node := claimHolder(ctx, cfg, store); node != "" {
		return node
	}
	now, err := stores.ReadRecords(ctx, cfg, store)
	pending := now.Generation.Value.Pending
	if err != nil || now.Initialize.Exists() || pending == nil {
		return ""
	}
	return pending.Node
}

// YieldToRestore returns hooks that keep the node from starting a term ahead of a pending restore.
func (o *Run) YieldToRestore(ctx context.Context, cfg *config.Config, grace *ClaimGrace, effects ha.Effects) ha.Effects {
	before := effects.Before
	effects.Before = func(name string) {
		if o.effectMustYield(ctx, cfg, grace, name, o.node.Status) {
			o.StopNode(ErrReplaced) // cancels the context of the effect
		}
		before(name)
	}
	return effects
}

// effectMustYield waits out the grace period if the effect would start a term, and reports whether the
// node must stop instead of performing it.
func (a *Agent) effectMustYield(ctx context.Context, cfg *config.Config, grace *ClaimGrace, effect string, status func() ha.NodeStatus) bool {
	switch {
	case effect == "election/open":
		grace.wait(grace.over)
		return false // The watch stops the node if there is a claim, which cancels the election.
	case effect == "office/return" && !status().Server.IsPrimary():
		// A stopped primary resumes with one transaction, which would come before the watch can stop it.
		grace.wait(grace.halfOver)
		return claimHolder(ctx, cfg, a.store) != ""
	case strings.HasPrefix(effect, "bootstrap/") || effect == "standby/found":
		if effect == "bootstrap/init" && cfg.BootstrapFrom != config.FromExisting { // Clients wait for an adoption.
			grace.wait(grace.over)
		}
		// With a hand-written configuration, only the store distinguishes a disaster from the first start.
		return restoringNode(ctx, cfg, a.store) != ""
	default:
		return false
	}
}

// awaitClaimRelease blocks while restoringNode names a node, unless a restore starts on this node.
func awaitClaimRelease(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) {
	node := restoringNode(ctx, cfg, store)
	if node == "" {
		return
	}
	logger.InfoContext(ctx, "waiting for restored data to take effect", "node", node,
		"hint", "start pghad on that node; if its restore has failed, stop pghad on every node and repeat the restore")
	sdnotify.Waiting(ctx, logger, "waiting for the restored data of "+node+" to take effect")
	defer sdnotify.FeedWatchdog(ctx, logger)()
	for node != "" && !journal.InProgress(cfg) && timectx.Pause(ctx, recordPollInterval) == nil {
		node = restoringNode(ctx, cfg, store)
	}
}
