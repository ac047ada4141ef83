package daemon

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/dcs/lock"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/succession"
	"github.com/pghad/pghad/internal/timectx"
)

// Restored data takes effect only while no other node is active. The embedded store, however, is
// available only while a majority of the agents run, and those agents may elect a primary on their
// old data first. The restored node therefore takes a lock, the claim. The other agents stop their
// nodes and keep their store members running until the claim is released. The claim expires if the
// restored node dies.

// claimKey returns the key of the claim lock. It is located under the generation key, so that a
// watch on the generation key also reports changes to the lock.
func claimKey(keys record.Keys) string { return keys.Generation() + "/claim" }

// recentTerm is the maximum age of a term that is assumed to have begun during the current startup
// of the cluster.
const recentTerm = time.Minute

// claimPolicy decides whether a restored node may stop the other nodes. It must not stop a cluster
// that has been serving clients since the restore: the operator may have abandoned the restore.
type claimPolicy struct {
	node string
	ttl  time.Duration
	// seenTerm is the last term that the node saw before it was restored.
	seenTerm uint64
	// oldLeaderSince is when the node first saw a leader lock whose term began before the current
	// startup of the cluster, or after another node's restore.
	oldLeaderSince time.Time
	// rival is true once another node's restore has taken effect during the current startup.
	rival bool
	// established is true once the cluster is known to be running without this node.
	established bool
}

// storeUnavailable resets the policy, since the other agents may have been stopped.
func (p *claimPolicy) storeUnavailable() {
	p.oldLeaderSince, p.rival, p.established = time.Time{}, false, false
}

func (p *claimPolicy) allows(records record.Cluster, now time.Time) bool {
	recent := func(text string) bool {
		at, err := time.Parse(time.RFC3339, text)
		return err == nil && now.Sub(at) < recentTerm
	}
	leads := records.Leader.Held() && records.Leader.Holder != p.node
	history, generation := records.History.Value, records.Generation.Value
	justReplaced := generation.Number > 0 && generation.Node != p.node && recent(generation.At) && generation.Term > p.seenTerm
	p.rival = p.rival || justReplaced
	switch {
	case records.Maintenance.On() || records.Follows():
		return false
	case leads && (p.rival || len(history) == 0 || !recent(history[len(history)-1].At)):
		// The leader lock may be stale: the last agent to stop cannot release it, because the
		// embedded store has lost its majority by then. A stale lock expires, whereas a running
		// leader keeps renewing its lock.
		if p.oldLeaderSince.IsZero() {
			p.oldLeaderSince = now
		}
		p.established = p.established || now.Sub(p.oldLeaderSince) > 2*p.ttl
		return false
	case justReplaced: // The other node is about to become the leader, unless it has been stopped since.
		return false
	}
	return !p.established
}

// awaitRecord tries to record the data replacement in the store, which makes it take effect. It
// retries until it succeeds or ctx is canceled.
func awaitRecord(ctx context.Context, cfg *config.Config, store dcs.Store, node *succession.Node, work succession.Work, logger *slog.Logger) error {
	o, err := operatorOf(cfg, store, logger)
	if err != nil {
		return err
	}
	locker, err := lock.NewLocker(lock.LockerConfig{Store: store, TTL: cfg.Timing.TTL})
	if err != nil {
		return err
	}
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cfg.Timing.Request)
		defer cancel()
		_ = locker.Close(ctx) // releases the claim, which otherwise expires
	}()
	seen, err := node.SeenTerm()
	if err != nil {
		return err
	}
	policy := claimPolicy{node: cfg.Node, ttl: cfg.Timing.TTL, seenTerm: seen}
	records := func() (record.Cluster, error) { return readRecords(ctx, cfg, store) }
	attempt := func() error {
		now, err := records()
		if err != nil {
			policy.storeUnavailable()
			return fmt.Errorf("the store is unavailable; with the embedded store, start pghad on the other nodes: %w", err)
		}
		if node.MayCreate(now, work) {
			if err := node.Create(ctx, store, now.Keys, work); err != nil {
				return err
			}
		}
		if work.Replacement.Cause != record.GenerationUpgraded && node.MayRecord(now) == nil && policy.allows(now, time.Now()) {
			request, cancel := context.WithTimeout(ctx, cfg.Timing.Request)
			defer cancel()
			_, _ = locker.TryAcquire(request, claimKey(now.Keys), []byte(cfg.Node)) // fails if it is already held
		}
		return node.Record(ctx, o, records, work)
	}
	for logged := ""; ; {
		err := attempt()
		if err == nil || ctx.Err() != nil {
			return unlessCanceled(ctx, err)
		}
		if text := err.Error(); text != logged {
			logged = text
			logger.WarnContext(ctx, "the data replacement cannot take effect yet", "what", work.Replacement.What, "waits", text,
				"way_back", "stop pghad, and run pghad "+commandOf(work)+" --undo")
			notifyWaiting(ctx, logger, work.Replacement.What+"; waiting: "+text)
		}
		if err := timectx.Pause(ctx, recordPollInterval); err != nil {
			return nil // the agent is shutting down
		}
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

// awaitClaimRelease blocks while another node holds the claim lock.
func awaitClaimRelease(ctx context.Context, cfg *config.Config, store dcs.Store, logger *slog.Logger) {
	node := claimHolder(ctx, cfg, store)
	if node == "" {
		return
	}
	logger.InfoContext(ctx, "waiting for the restored data of another node to take effect", "node", node)
	notifyWaiting(ctx, logger, "waiting for the restored data of "+node+" to take effect")
	defer feedWatchdog(ctx, logger)()
	for node != "" && timectx.Pause(ctx, recordPollInterval) == nil {
		node = claimHolder(ctx, cfg, store)
	}
}
