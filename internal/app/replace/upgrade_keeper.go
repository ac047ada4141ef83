package replace

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/pg"
)

// replicas returns the quorum members whose data could undo the upgrade. The WAL of a witness
// cannot.
func (u *upgrader) replicas() (names []string) {
	for _, m := range u.records.Quorum.Value.Members {
		if !m.IsWitness() {
			names = append(names, m.Node)
		}
	}
	return names
}

// chooseKeeper chooses the replica that retains its old data among those that have received all WAL.
// It also reports whether one of those that have replayed all WAL can then reuse its files.
func chooseKeeper(received, replayed []string, nodes map[string]Readiness) (keeper string, reused bool) {
	for _, keeper := range received {
		if slices.ContainsFunc(replayed, func(name string) bool {
			return nodes[name].Reuse == reuseReflink || nodes[name].Reuse == reuseLink && name != keeper
		}) {
			return keeper, true
		}
	}
	return cmp.Or(received...), false
}

// replicaTimeout is the time after the shutdown for the replicas to report that they have all WAL.
const replicaTimeout = 15 * time.Second

// awaitKeeper waits until a quorum member has all of the primary's WAL, because a rollback needs that
// member's data. If clients will wait for a replica of the new data, one must also be able to reuse
// its files, or they would wait for a whole clone.
func (u *upgrader) awaitKeeper(ctx context.Context, end pg.LSN, deadline time.Time) (string, error) {
	for first := true; ; first = false {
		now, err := awaitRecords(ctx, u.cfg, u.store)
		if err != nil {
			return "", fmt.Errorf("could not read the records of cluster %s: %w", u.cfg.Cluster, err)
		}
		var received, replayed []string
		for _, name := range u.replicas() {
			state, _ := now.Member(name)
			if max(state.Received, state.Replayed, pg.LSN(state.XlogLSN)) >= end {
				received = append(received, name)
			}
			if state.Replayed >= end {
				replayed = append(replayed, name)
			}
		}
		switch keeper, reused := chooseKeeper(received, replayed, u.nodes); {
		case reused, keeper != "" && !u.work.Replacement.AwaitReplica:
			return keeper, nil
		case time.Now().Before(deadline):
		case keeper == "":
			return "", refused("upgrade", fmt.Sprintf("no replica has received the WAL up to %s, so the upgrade could not be rolled back", end))
		default:
			return "", refused("upgrade", fmt.Sprintf("no replica that can reuse its files has replayed the WAL up to %s", end))
		}
		if first {
			u.Say("waiting for the replicas to catch up")
		}
		if err := timectx.Pause(ctx, recordPollInterval); err != nil {
			return "", err
		}
	}
}
