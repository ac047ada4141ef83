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

// ClaimGrace delays the first election or bootstrap after the embedded store has become available.
// All agents reach the store at about the same time, and the vote of the last primary decides an
// election by itself. Without the delay, either could make a restore void before the restored node
// has had a chance to take the claim.
type ClaimGrace struct {
	period time.Duration
	over   chan struct{}
	cancel context.CancelFunc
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
	g := &ClaimGrace{period: min(maxClaimGrace, cfg.Timing.TTL/4), over: make(chan struct{})}
	ctx, g.cancel = context.WithCancel(ctx)
	go func() {
		defer close(g.over)
		for began := time.Now(); cfg.DCS.Type == config.StoreEmbedded; {
			if _, err := stores.ReadRecords(ctx, cfg, store); err == nil {
				if time.Since(began) > availableStoreLatency {
					_ = timectx.Pause(ctx, g.period) // only fails during a shutdown
				}
				return
			}
			if timectx.Pause(ctx, recordPollInterval) != nil {
				return
			}
		}
	}()
	return g
}

// Stop ends the grace period.
func (g *ClaimGrace) Stop() {
	g.cancel()
	<-g.over
}

// wait blocks until the grace period is over, but for no longer than its length.
func (g *ClaimGrace) wait() {
	select {
	case <-g.over:
	case <-time.After(g.period):
	}
}

// DelayElections returns hooks that also block the start of an election during the grace period. If
// the claim is taken in the meantime, the node is stopped, which cancels the election.
func (g *ClaimGrace) DelayElections(effects ha.Effects) ha.Effects {
	before := effects.Before
	effects.Before = func(name string) {
		if name == "election/open" {
			g.wait()
		}
		before(name)
	}
	return effects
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

// YieldBootstrap returns hooks that stop the node instead of letting it create the cluster while a
// restore is pending. With a hand-written configuration, only the store distinguishes a disaster
// from the first start.
func (o *Run) YieldBootstrap(ctx context.Context, cfg *config.Config, grace *ClaimGrace, effects ha.Effects) ha.Effects {
	before := effects.Before
	effects.Before = func(name string) {
		if name == "bootstrap/init" && cfg.BootstrapFrom != config.FromExisting { // Clients wait for an adoption.
			grace.wait()
		}
		creates := strings.HasPrefix(name, "bootstrap/") || name == "standby/found"
		if creates && restoringNode(ctx, cfg, o.store) != "" {
			o.StopNode(ErrReplaced) // cancels the context of the effect
		}
		before(name)
	}
	return effects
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
