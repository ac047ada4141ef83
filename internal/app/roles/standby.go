package roles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/ha/admin"
	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/localnode"
	"github.com/pghad/pghad/internal/app/nodeadmin"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
	"github.com/pghad/pghad/internal/watch"
)

// ClusterOptions holds the arguments of PromoteCluster and DemoteCluster.
type ClusterOptions struct {
	AllowLoss bool
	Timeout   time.Duration // 0 derives the timeout from the timing settings
}

func (o ClusterOptions) limit(t config.Timing) time.Duration {
	return cmp.Or(o.Timeout, 2*t.TTL+2*t.ElectionTimeout)
}

// PromotionResult is the output of promote-cluster -o json. The JSON format is stable.
type PromotionResult struct {
	task.Change
	Outcome  outcome `json:"outcome"` // done, unknown
	Leader   string  `json:"leader"`
	Term     uint64  `json:"term"`
	Timeline uint64  `json:"timeline"`
}

// Text describes a successful promotion.
func (r *PromotionResult) Text() string {
	if !r.Changed {
		return unchangedText("the cluster is not a standby cluster, and " + r.Leader + " is its primary")
	}
	return newPrimaryText(r.Leader, r.Timeline) + "\n"
}

// PromoteCluster promotes the standby cluster with the given records, and waits until its nodes have
// elected a primary.
func PromoteCluster(ctx context.Context, s *task.Session, cfg *config.Config, o *admin.Operator, before stored.Cluster, options ClusterOptions) (*PromotionResult, error) {
	// An earlier promote-cluster may have started the cluster's first election, which may still be
	// waiting for a node.
	pending := clusterstate.Election(before).FollowsClusterPromotion && !before.Leader.Held()
	if before.Quorum.Value.Version > 0 && !before.Follows() && !pending {
		term, err := before.InOffice()
		if err != nil {
			return nil, task.Refused(fmt.Errorf("cluster %s is not a standby cluster, and has no primary; see pghad why", s.Cluster))
		}
		return &PromotionResult{Outcome: outcomeDone, Leader: term.Primary, Term: term.ID, Timeline: uint64(term.Timeline)}, nil
	}
	req := admin.PromotionRequest{By: s.By, AllowDataLoss: options.AllowLoss}
	var notes []string
	if !pending {
		var err error
		if req.SourceDemoted, err = checkOtherSite(ctx, cfg, before, options.AllowLoss); err != nil {
			return nil, err
		}
		notes = append(notes, clusterstate.StandbyClusterVerdict(before).Text)
	}
	if err := s.Confirm(ctx, "Promote this cluster? This does not stop the source cluster from accepting writes.", notes...); err != nil {
		return nil, err
	}
	if err := o.PromoteCluster(ctx, req); err != nil {
		return nil, s.Explain(ctx, err)
	}
	said := ""
	now, err := o.AwaitPromotion(ctx, req, options.limit(s.Timing), func(p admin.FailoverProgress) {
		line := fmt.Sprintf("election %d: voted: %s; missing: %s", p.Election, task.List(p.Voted), task.List(p.Missing))
		if p.Phase != "" && line != said {
			said = line
			s.Sayf("%s", line)
		}
	})
	if errors.Is(err, admin.ErrRefused) {
		return nil, s.Explain(ctx, err)
	}
	term, leaderErr := clusterstate.Promoted(now)
	result := &PromotionResult{Changed: true, Outcome: outcomeDone, Leader: term.Primary, Term: term.ID, Timeline: uint64(term.Timeline)}
	if err = cmp.Or(err, leaderErr); err != nil {
		result.Outcome = outcomeUnknown
		return result, task.Unknown(fmt.Errorf("the cluster was promoted but has no primary yet: %w; see pghad why", err))
	}
	return result, nil
}

// checkOtherSite refuses a promotion while the other site responds and is not a standby cluster. Proxies
// follow the site that was promoted last, so even a drill would divide the commits between the two. It
// reports whether that site has handed over all of its WAL.
func checkOtherSite(ctx context.Context, cfg *config.Config, now stored.Cluster, allowLoss bool) (shipped bool, _ error) {
	other, _ := clusterstate.OtherSite(now)
	if other == "" {
		return false, nil
	}
	agents, err := localnode.OpenClient(cfg)
	if err != nil {
		return false, err
	}
	defer agents.Close()
	// The agents there read a demotion only after the command that has requested it.
	for deadline := time.Now().Add(3 * cfg.Timing.Observe); ; {
		report, err := askOtherSite(ctx, agents, now)
		site := report.Site
		switch {
		case err != nil, site != nil && site.Other != cfg.Cluster: // A site that is down is the reason to have another.
			return false, nil
		case site != nil && site.Standby:
			return site.Shipped, nil
		case !report.IsOpenPrimary() && time.Now().Before(deadline):
		case allowLoss:
			return false, nil
		default:
			return false, task.Refused(fmt.Errorf("site %s responds and has not been demoted; run pghad demote-cluster there, "+
				"or use --allow-data-loss to give up the commits that this site lacks", other))
		}
		if timectx.Pause(ctx, cfg.Timing.Observe/10) != nil {
			return false, task.StopReason(ctx)
		}
	}
}

// checkSuccessor refuses a demotion in favor of a site that reports that it is incomplete. If that site
// does not respond, the leader decides whether it has all WAL.
func checkSuccessor(ctx context.Context, cfg *config.Config, now stored.Cluster) error {
	other, _ := clusterstate.OtherSite(now)
	if other == "" || now.Follows() {
		return nil
	}
	agents, err := localnode.OpenClient(cfg)
	if err != nil {
		return err
	}
	defer agents.Close()
	if report, _ := askOtherSite(ctx, agents, now); report.Site != nil && report.Site.Incomplete {
		return task.Refused(fmt.Errorf("site %s lacks the archive command or the current passwords; run pghad site export here, and pghad site import there", other))
	}
	return nil
}

func askOtherSite(ctx context.Context, agents *api.Client, now stored.Cluster) (watch.Report, error) {
	other, hosts := clusterstate.OtherSite(now)
	return localnode.AskOtherSite(ctx, agents, other, watch.URLsLike(now.Members[0].Value.APIURL, hosts))
}

// DemotionResult is the output of demote-cluster -o json. The JSON format is stable.
type DemotionResult struct {
	task.Change
	Outcome outcome `json:"outcome"`
	Lossy   bool    `json:"lossy"` // the other cluster has not confirmed that it has all commits
}

// Text describes a successful demotion.
func (r *DemotionResult) Text() string {
	if !r.Changed {
		return unchangedText("the cluster is already a standby cluster")
	}
	if r.Lossy {
		return "done: the cluster is now a standby cluster, and discards the commits that its source lacks; pghad list shows the progress\n"
	}
	return "done: the cluster is now a standby cluster; pghad list shows its lag\n"
}

// DemoteCluster turns the cluster into a standby cluster. After the confirmation, it calls setSource,
// which may change the address of the source cluster and wait for the nodes to apply it.
func DemoteCluster(ctx context.Context, s *task.Session, cfg *config.Config, o *admin.Operator, options ClusterOptions, setSource func(timeout time.Duration) (changed bool, err error)) (*DemotionResult, error) {
	before, err := s.Records(ctx)
	if err != nil {
		return nil, err
	}
	if !options.AllowLoss {
		if err := checkSuccessor(ctx, cfg, before); err != nil {
			return nil, err
		}
	}
	stop := nodeadmin.AnnounceStop(ctx, s, "")
	note := fmt.Sprintf("%s will stop accepting writes. If the other cluster has its own primary, data that only %[1]s has will be discarded.", s.Cluster)
	if err := s.Confirm(ctx, "Demote it to a standby cluster?", note); err != nil {
		return nil, err
	}
	limit := options.limit(s.Timing)
	newSource, err := setSource(limit)
	if err != nil {
		return nil, err
	}
	defer stop.Watch(ctx)()
	if err := o.DemoteCluster(ctx, admin.DemotionRequest{By: s.By, AllowDataLoss: options.AllowLoss}); err != nil {
		return nil, s.Explain(ctx, err)
	}
	waiting, cancel := task.WithTimeout(ctx, limit)
	defer cancel()
	if err := o.AwaitDemotion(waiting); err != nil {
		if waiting.Err() != nil {
			return nil, task.Unknown(fmt.Errorf("%w; the request remains in effect; see pghad why", task.StopReason(waiting)))
		}
		return nil, s.Explain(ctx, err)
	}
	after, _ := s.Records(ctx) // Without the records, nothing confirms that no commit is lost.
	shipped := after.Follows() && after.Quorum.Value.Standby.Shipped
	return &DemotionResult{Changed: newSource || !before.Follows(), Outcome: outcomeDone, Lossy: !before.Follows() && !shipped}, nil
}
