package nodeadmin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/preflight"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// ReinitAll re-clones a standby cluster from its source, and waits until its nodes are streaming.
func (a *Agents) ReinitAll(ctx context.Context, o *operation.Client) (*Result, error) {
	if !a.records.Follows() {
		return nil, task.Refused(errors.New("--all applies only to a standby cluster; name a node instead"))
	}
	source, err := a.findSource(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.connect(a.records.Members); err != nil {
		return nil, err
	}
	order := operation.Reclone{SystemID: source.SystemID, Major: source.Major, Cause: record.GenerationRestored, By: a.By}
	for _, node := range a.nodes {
		if node.Value.Witness {
			continue
		}
		if node.Value.Server != 0 && node.Value.Server/10000 != source.Major {
			order.Cause = record.GenerationUpgraded
		}
		// A node without the binaries could not start again, and would take its store member with it.
		if err := a.request(ctx, node, http.MethodGet, preflight.BinariesPath+"?major="+strconv.Itoa(source.Major), nil); err != nil {
			return nil, task.Refused(fmt.Errorf("could not verify that %s has PostgreSQL %d: %w; nothing was changed", node.Name, source.Major, err))
		}
	}
	note := fmt.Sprintf("Every node will set its data aside and clone %s (PostgreSQL %d), so it needs room for both copies. Until then, the cluster serves no reads.",
		source.Address, source.Major)
	if err := a.Confirm(ctx, "Re-clone cluster "+a.Cluster+"?", note); err != nil {
		return nil, err
	}
	if err := o.RecloneStandbyCluster(ctx, order); err != nil {
		return nil, a.Explain(ctx, err)
	}
	if err := a.awaitClones(ctx); err != nil {
		return nil, err
	}
	finish := clusterstate.FinishCommand(stored.Generation{Cause: order.Cause})
	return a.result(fmt.Sprintf("done: %d nodes in %.1fs; to delete their old data, run pghad %s --finish\n", len(a.nodes), a.clock.Elapsed().Seconds(), finish)), nil
}

// findSource queries the source cluster with the credentials of the local node.
func (a *Agents) findSource(ctx context.Context) (localnode.Source, error) {
	options := a.Sources
	options.Client = false
	cfg, err := config.LoadContext(ctx, options)
	if err != nil {
		return localnode.Source{}, err
	}
	if cfg.Witness.Enabled {
		return localnode.Source{}, task.Refused(errors.New("a witness cannot query the source cluster; run the command on a database server"))
	}
	if cfg, err = cfg.WithStored(a.records.Config.Value); err != nil {
		return localnode.Source{}, err
	}
	source, err := localnode.FindSource(ctx, cfg)
	if err != nil { // The data must not be set aside unless there is something to clone.
		return source, task.Failed(fmt.Errorf("%w\nnothing was changed", err))
	}
	return source, nil
}

// awaitClones waits until every node streams with new data.
func (a *Agents) awaitClones(ctx context.Context) error {
	said := ""
	for {
		if now, err := a.Records(ctx); err == nil {
			at := slices.IndexFunc(a.nodes, func(old stored.Host) bool {
				member, _ := now.Member(old.Name)
				return member.Incarnation == old.Value.Incarnation || member.State != "streaming"
			})
			if source := now.Status.Value.Source; at < 0 && source != nil && source.Streams {
				return nil
			}
			if state := cloneState(now, a.nodes[max(at, 0)].Name); state != said {
				said = state
				a.clock.Stepf("%s", said)
			}
		}
		if timectx.Pause(ctx, time.Second) != nil {
			return task.Unknown(fmt.Errorf("%w; the re-clone continues; see pghad list", task.StopReason(ctx)))
		}
	}
}

// cloneState describes the standby leader while it clones, because the others wait for it, and
// otherwise the given node.
func cloneState(now stored.Cluster, node string) string {
	if leader, _ := now.Member(now.StandbyLeader.Holder); leader.Progress != nil || leader.CopyFailed != "" {
		node = now.StandbyLeader.Holder
	}
	member, _ := now.Member(node)
	if member.Progress != nil {
		return node + ": " + clusterstate.ProgressText(*member.Progress)
	}
	return node + ": " + cmp.Or(member.CopyFailed, member.Why, "waiting for the node")
}
