package embedded

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver"

	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// The store survives the loss of a zone only if every zone has fewer than half of the voters. The
// etcd leader therefore removes the surplus members of a large zone. Such a member then waits, like
// any member without data, and joins again when its zone has room. Meanwhile, its agent is a client
// of the other members.

// zoneCheckInterval is the interval at which the leader checks for surplus members, and at which a
// surplus member checks for room.
const zoneCheckInterval = 3 * time.Second

// IsSurplus reports whether this node must run no member, given the current members.
func IsSurplus(cfg *config.Config, now stored.Cluster, members []Info) bool {
	return clusterstate.NewVoters(now, namesOf(members)).Surplus(cfg.Node, cfg.Zone)
}

func namesOf(members []Info) (names []string) {
	for _, m := range members {
		names = append(names, m.Name())
	}
	return names
}

// removeSurplusMembers applies the zone rule while this member is the etcd leader. It returns when
// ctx is done.
func removeSurplusMembers(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, logger *slog.Logger) {
	local := newLocalRecords(cfg, server)
	for previous := ""; timectx.Pause(ctx, zoneCheckInterval) == nil; {
		// A zone is briefly too large while two nodes are joining, so two checks must agree.
		surplus := surplusMember(ctx, cfg, server, local)
		if surplus != "" && surplus == previous {
			if err := removeIfHealthy(ctx, cfg, server, surplus); err != nil {
				logger.DebugContext(ctx, "could not remove a surplus member of the embedded etcd; retrying", "node", surplus, "error", err)
			} else {
				logger.InfoContext(ctx, "removed a member of the embedded etcd, because its zone must have fewer than half of the votes", "node", surplus)
			}
		}
		previous = surplus
	}
}

// surplusMember returns the member that the leader should remove, or "". The primary keeps its
// member if possible, so that its lease does not depend on another host.
func surplusMember(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, local localRecords) string {
	if server.Leader() != server.MemberID() {
		return ""
	}
	now := local.read(ctx)
	names := namesOf(localMembers(server))
	voters := clusterstate.NewVoters(now, names)
	mustStay := func(node string) bool { return node == cfg.Node || !voters.Removable(node) }
	names = slices.DeleteFunc(slices.Clone(names), mustStay)
	if len(names) > 1 {
		names = slices.DeleteFunc(names, func(node string) bool { return node == now.Leader.Holder })
	}
	return slices.Max(append(names, ""))
}

// removeIfHealthy removes a member unless another one is down or still joining. The store might
// then need that member's vote.
func removeIfHealthy(ctx context.Context, cfg *config.Config, server *etcdserver.EtcdServer, node string) error {
	members, err := Members(ctx, cfg)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(members, func(m Info) bool { return m.Node == node })
	if i < 0 {
		return ErrNoMember
	}
	if slices.ContainsFunc(members, func(m Info) bool { return m.Node != node && (!m.Responds() || !m.Votes()) }) {
		return ErrNeeded
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	_, err = server.RemoveMember(ctx, members[i].id)
	return err
}
