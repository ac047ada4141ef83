package member

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/timectx"
)

const (
	// colocationChecks is the number of consecutive checks, one second apart, that must find both
	// the etcd leader and the PostgreSQL primary on this host before the etcd leadership is
	// transferred. A transfer drops the etcd writes in flight, so it must not coincide with a
	// promotion.
	colocationChecks = 3
	// transferPause is the time to wait after a failed transfer.
	transferPause = 30 * time.Second
)

// moveLeaderOffPrimary moves the etcd leadership to another member whenever this node is also the
// PostgreSQL primary. If the primary's host then fails, the failover does not have to wait for an
// etcd election. It returns when ctx is done.
func moveLeaderOffPrimary(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	keys, err := record.NewKeys(cfg.Namespace, cfg.Cluster)
	if err != nil {
		return // the configuration has been validated
	}
	for checks := 0; timectx.Pause(ctx, time.Second) == nil; {
		if !leadsBoth(ctx, server, keys.Leader(), cfg.Node) {
			checks = 0
			continue
		}
		if checks++; checks < colocationChecks {
			continue
		}
		checks = 0
		if err := transferLeadership(ctx, cfg, server); err != nil {
			logger.DebugContext(ctx, "could not move the etcd leadership away from the primary's host", "error", err)
			if timectx.Pause(ctx, transferPause) != nil {
				return
			}
		}
	}
}

// leadsBoth reports whether this member is the etcd leader and its node holds the leader lock.
func leadsBoth(ctx context.Context, server *etcdserver.EtcdServer, lock, node string) bool {
	if server.Leader() != server.MemberID() {
		return false
	}
	found, err := server.KV().Range(ctx, []byte(lock), nil, mvcc.RangeOptions{})
	return err == nil && len(found.KVs) == 1 && string(found.KVs[0].Value) == node
}

// transferLeadership hands the etcd leadership to a voting member that responds and is up to date.
func transferLeadership(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer) error {
	const maxLag = 100 // Raft entries
	client, err := connect(cfg, cfg.DCS.Endpoints)
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // only used for reading
	for _, m := range server.Cluster().Members() {
		if m.ID == server.MemberID() || m.IsLearner || len(m.ClientURLs) == 0 {
			continue
		}
		committed := server.CommittedIndex()
		bounded, cancel := context.WithTimeout(ctx, requestTimeout)
		status, err := client.Status(bounded, m.ClientURLs[0])
		usable := err == nil && status.RaftAppliedIndex+maxLag >= committed
		if usable {
			err = server.MoveLeader(bounded, uint64(server.MemberID()), uint64(m.ID))
		}
		cancel()
		if usable {
			return err
		}
	}
	return errors.New("no other voting member is available")
}
