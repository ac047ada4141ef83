package member

import (
	"context"
	"log/slog"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// checkInterval is the interval between checks for the leader lock and the etcd leadership.
	checkInterval = time.Second
	// settleChecks is the number of consecutive checks that must find the leader lock on this node
	// before the etcd leadership is transferred. A transfer drops the etcd writes in flight, so it must
	// not coincide with a promotion.
	settleChecks = 3
	// transferTimeout limits a transfer, which Raft abandons after one election timeout (1 s).
	transferTimeout = 1500 * time.Millisecond
	// maxTransferPause limits the backoff after failed transfers, each of which blocks writes.
	maxTransferPause = 30 * time.Second
)

// moveLeaderOffPrimary moves the etcd leadership to another member whenever this node is also the
// PostgreSQL primary. If the primary's host then fails, the failover does not have to wait for an
// etcd election. It returns when ctx is done.
func moveLeaderOffPrimary(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return // the configuration has been validated
	}
	var (
		held    int
		backoff time.Duration
		retryAt time.Time
	)
	for timectx.Pause(ctx, checkInterval) == nil {
		if held++; !holdsLock(ctx, server, keys.Leader(), cfg.Node) {
			held = 0
		}
		if held < settleChecks || server.Leader() != server.MemberID() {
			backoff, retryAt = 0, time.Time{}
			continue
		}
		if time.Now().Before(retryAt) {
			continue
		}
		target := transferTarget(ctx, cfg, server)
		if target == 0 {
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

// holdsLock reports whether the node holds the leader lock, according to the local member.
func holdsLock(ctx context.Context, server *etcdserver.EtcdServer, lock, node string) bool {
	found, err := server.KV().Range(ctx, []byte(lock), nil, mvcc.RangeOptions{})
	return err == nil && len(found.KVs) == 1 && string(found.KVs[0].Value) == node
}

// transferTarget returns the ID of another voting member that is up to date and responds quickly, or 0
// if there is none. On a slow network, a transfer would interrupt the store for seconds.
func transferTarget(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer) uint64 {
	const maxLag = 100 // Raft entries
	for _, m := range server.Cluster().Members() {
		if m.ID == server.MemberID() || m.IsLearner || len(m.ClientURLs) == 0 {
			continue
		}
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
