package ha

import (
	"slices"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/pg"
)

// downstream returns the value of record.Status.Downstream for a standby leader. A node that is
// ahead of its upstream cannot stream, and a node gets further WAL only from the standby leader, so
// a node stays on the list until another node becomes the leader.
func downstream(leader string, now record.Cluster, senders []pg.Walsender) []string {
	var nodes []string
	if last := now.Status.Value; last.Leader == leader {
		nodes = slices.Clone(last.Downstream)
	}
	for _, sender := range senders {
		if member, err := quorum.ParseMember(sender.Name); err == nil && sender.State == stateStreaming {
			nodes = append(nodes, member.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}
