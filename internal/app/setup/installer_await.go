package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/clusterview"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// Records reads the records of the node's cluster.
func (in *Installer) Records(ctx context.Context) (records stored.Cluster, _ error) {
	err := in.Inspect(ctx, func(_ *config.Config, _ dcs.Store, now stored.Cluster) error {
		records = now
		return nil
	})
	return records, err
}

// awaitCluster waits until the cluster accepts writes or is a standby cluster, or reports which nodes
// have yet to join. It does nothing unless systemd manages the node.
func (in *Installer) awaitCluster(ctx context.Context, timeout time.Duration, cluster Cluster, node string) error {
	if !in.Place.Managed(ctx) {
		return nil
	}
	ctx, cancel := task.WithTimeout(ctx, timeout)
	defer cancel()
	last := errors.New("the node has not reported yet")
	for ctx.Err() == nil {
		answered := false
		state := "is accepting writes"
		last = in.Inspect(ctx, func(cfg *config.Config, _ dcs.Store, records stored.Cluster) error {
			answered = true
			if records.Follows() {
				state = "is a standby cluster"
			} else if verdict := clusterview.NewReading(cfg, records).Judge(); verdict.Code != clusterstate.Accepting {
				return errors.New(verdict.Text)
			}
			return checkJoined(ctx, cfg, records)
		})
		if last == nil {
			return in.Print(fmt.Sprintf("cluster %s %s; run pghad list to see its nodes\n", cluster.Name, state))
		}
		if silent := cluster.unreachableMembers(ctx, node); !answered && len(silent) > 0 {
			return in.Print(fmt.Sprintf("cluster %s is waiting for %s to join\n", cluster.Name, strings.Join(silent, " and ")))
		}
		if timectx.Pause(ctx, time.Second/2) != nil {
			break
		}
	}
	return task.Failed(fmt.Errorf("%w; the node keeps running (see pghad list and journalctl -u pghad); last status: %w", task.StopReason(ctx), last))
}

// checkJoined returns an error unless the node is registered at its configured address, and its
// member of the embedded etcd, if it needs one, votes. The node may still be cloning its data.
func checkJoined(ctx context.Context, cfg *config.Config, records stored.Cluster) error {
	own, _ := records.Member(cfg.Node)
	if host, _, err := own.Address(); err != nil || cfg.Postgres.ConnectAddress != "" && host != cfg.Postgres.ConnectAddress {
		return errors.New("this node has not registered its address in the store yet")
	}
	if cfg.DCS.Type != config.StoreEmbedded {
		return nil
	}
	members, err := embedded.Members(ctx, cfg)
	if err != nil {
		return err
	}
	if embedded.IsSurplus(cfg, records, members) {
		return nil
	}
	isOwnVoter := func(m embedded.Info) bool {
		isOwn := m.Node == cfg.Node && m.URL == cfg.DCS.Embedded.Members[cfg.Node]
		return isOwn && m.Votes() && m.Responds()
	}
	if !slices.ContainsFunc(members, isOwnVoter) {
		return errors.New("this node is not a voting member of the embedded etcd yet; see pghad store members")
	}
	return nil
}

// AwaitNodes waits until the cluster has a working leader, and all its nodes and store members are up.
func (in *Installer) AwaitNodes(ctx context.Context, nodes []Node) error {
	check := func(cfg *config.Config, store dcs.Store, records stored.Cluster) error {
		for _, node := range nodes {
			if _, present := records.Member(node.Name); !present {
				return fmt.Errorf("pghad is not running on %s", node.Name)
			}
		}
		return clusterview.Outage(ctx, cfg, store, records)
	}
	reported := ""
	for deadline := time.Now().Add(StartTimeout); ; {
		err := in.Inspect(ctx, check)
		switch {
		case err == nil:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("the cluster is not healthy after %s: %w", StartTimeout, err)
		case timectx.Pause(ctx, time.Second) != nil:
			return task.StopReason(ctx)
		case err.Error() != reported:
			reported = err.Error()
			in.Sayf("waiting for a healthy cluster: %s", reported)
		}
	}
}
