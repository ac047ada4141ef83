package embedded

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// checkInterval is the interval between checks for the leader lock and the etcd leadership.
	checkInterval = time.Second
	// settleChecks is the number of consecutive checks that must find the leader lock on one node
	// before the etcd leadership is transferred. A transfer drops the etcd writes in flight, so it must
	// not coincide with a promotion.
	settleChecks = 3
	// transferTimeout limits a transfer, which Raft abandons after one election timeout (1 s).
	transferTimeout = 1500 * time.Millisecond
	// maxTransferPause limits the backoff after failed transfers, each of which blocks writes.
	maxTransferPause = 30 * time.Second
)

// moveLeaderOffPrimary moves the etcd leadership away from the host and the zone of the PostgreSQL
// primary. If either then fails, the failover does not have to wait for an etcd election. It
// returns when ctx is done.
func moveLeaderOffPrimary(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	local := newLocalRecords(cfg, server)
	var (
		primary string
		held    int
		backoff time.Duration
		retryAt time.Time
	)
	for timectx.AwaitTick(ctx, checkInterval) == nil {
		if holder := local.leader(ctx); holder != primary {
			primary = holder
			held = 0
		}
		held++
		if primary == "" || held < settleChecks || server.Leader() != server.MemberID() {
			backoff = 0
			retryAt = time.Time{}
			continue
		}
		if time.Now().Before(retryAt) {
			continue
		}
		now := local.read(ctx)
		candidates := betterLeaders(now, cfg.Node, namesOf(localMembers(server)))
		target := transferTarget(ctx, cfg, server, candidates)
		// A store request that the transfer interrupts would abort a switchover after the primary has
		// stopped. The records are read again because choosing the target takes time.
		if target == 0 || switchingOver(local.read(ctx)) {
			continue
		}
		bounded, cancel := context.WithTimeout(ctx, transferTimeout)
		err := server.MoveLeader(bounded, uint64(server.MemberID()), target)
		cancel()
		if err != nil {
			logger.DebugContext(ctx, "could not move the etcd leadership away from the primary's host", "error", err)
			backoff = min(max(2*backoff, checkInterval), maxTransferPause)
			retryAt = time.Now().Add(backoff)
		}
	}
}

// switchingOver reports whether the primary has started a switchover that has not ended.
func switchingOver(now stored.Cluster) bool {
	phase := now.SwitchoverState.Value
	return phase.Open() && phase != record.SwitchoverScheduled
}

// betterLeaders returns the members to which the etcd leader should transfer its leadership, best
// first. A witness is the last resort, because its host tends to be small and distant. A leader
// outside the primary's zone stays where it is, because each transfer interrupts the store.
func betterLeaders(now stored.Cluster, leader string, members []string) []string {
	const onPrimary, onWitness, inPrimaryZone, elsewhere = 0, 1, 2, 3
	primary := now.Leader.Holder
	zoneOf := clusterstate.Zones(now)
	rank := func(node string) int {
		switch {
		case node == primary:
			return onPrimary
		case clusterstate.IsWitness(now, node):
			return onWitness
		case zoneOf[node] != "" && zoneOf[node] == zoneOf[primary]:
			return inPrimaryZone
		}
		return elsewhere
	}
	if rank(leader) == onWitness && (zoneOf[leader] == "" || zoneOf[leader] != zoneOf[primary]) {
		return nil
	}
	better := slices.DeleteFunc(slices.Clone(members), func(node string) bool { return rank(node) <= rank(leader) })
	slices.SortStableFunc(better, func(a, b string) int { return rank(b) - rank(a) })
	return better
}

// transferTarget returns the ID of the first candidate that votes, is up to date and responds
// quickly, or 0 if there is none. On a slow network, a transfer would interrupt the store for
// seconds.
func transferTarget(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, candidates []string) uint64 {
	const maxLag = 100 // Raft entries
	members := server.Cluster().Members()
	for _, node := range candidates {
		i := slices.IndexFunc(members, func(m *membership.Member) bool {
			return m.Name == node && !m.IsLearner && len(m.ClientURLs) > 0
		})
		if i < 0 {
			continue
		}
		m := members[i]
		client, err := connect(cfg, m.ClientURLs)
		if err != nil {
			continue
		}
		committed := server.CommittedIndex()
		status, err := statusOf(ctx, client, m.ClientURLs[0], checkInterval)
		_ = client.Close() // only used for reading
		if err == nil && status.RaftAppliedIndex+maxLag >= committed {
			return uint64(m.ID)
		}
	}
	return 0
}
