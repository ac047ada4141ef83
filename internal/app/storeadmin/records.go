// Package storeadmin implements the commands that recover or delete the contents of the store:
// rebuild-records, forget, store repair and store restore.
package storeadmin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/app/config"
	"github.com/pghad/pghad/internal/app/daemon"
	"github.com/pghad/pghad/internal/app/embedded"
	"github.com/pghad/pghad/internal/app/task"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
)

// Rebuilt is the output of rebuild-records -o json. The JSON format is stable.
type Rebuilt struct {
	task.Change
	SystemID string   `json:"system_id"`
	Primary  string   `json:"primary"`
	Members  []string `json:"members"`
	K        int      `json:"k"`
	Version  uint64   `json:"version"`
	Election uint64   `json:"election"`
	Timeline uint64   `json:"timeline"`
	Said     []string `json:"said"`
	Silent   []string `json:"silent"`
}

// Text describes the new records.
func (r *Rebuilt) Text() string {
	return fmt.Sprintf("records rebuilt: quorum version %d, term %d\n", r.Version, r.Election)
}

// Rebuild proposes records from the nodes' cached copies, except those of the nodes in without, and
// writes them after a confirmation.
func Rebuild(ctx context.Context, s *task.Session, o *operation.Client, without []string) (*Rebuilt, error) {
	p, err := o.ProposeRecords(ctx, operation.RebuildRequest{By: s.By, Without: without})
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	last := p.History[len(p.History)-1]
	s.Sayf("proposed records for cluster %s:", s.Cluster)
	s.Sayf("  system ID  %s", p.SystemID)
	s.Sayf("  quorum     version %d: commits wait for %s", p.Quorum.Version, clusterstate.WaitsFor(p.Quorum.Config))
	s.Sayf("  term       %d, primary %s, timeline %s", p.Failover.ID, last.Primary, last.Timeline)
	s.Sayf("  history    %d terms", len(p.History))
	if p.Maintenance {
		s.Sayf("  mode       maintenance mode is on, according to the nodes")
	}
	s.Sayf("  source     cached records of %s", task.List(p.Said))
	if len(p.Silent) > 0 {
		s.Sayf("  no report  %s", strings.Join(p.Silent, ", "))
	}
	if err := s.Confirm(ctx, "Write these records?"); err != nil {
		return nil, err
	}
	switch err := o.WriteRecords(ctx, p); {
	case errors.Is(err, dcs.ErrConflict):
		return nil, task.Refused(fmt.Errorf("the records changed after they were read; nothing was written; run the command again (%w)", err))
	case err != nil:
		return nil, s.Explain(ctx, err)
	}
	result := &Rebuilt{
		Changed:  true,
		SystemID: p.SystemID,
		Primary:  p.Quorum.Primary.Node,
		Members:  []string{},
		K:        p.Quorum.K,
		Version:  p.Quorum.Version,
		Election: p.Failover.ID,
		Timeline: uint64(last.Timeline),
		Said:     p.Said,
		Silent:   append([]string{}, p.Silent...),
	}
	for _, m := range p.Quorum.Members {
		result.Members = append(result.Members, m.Node)
	}
	return result, nil
}

// Forgotten is the output of forget. The JSON format is stable.
type Forgotten struct {
	task.Change
	Cluster string `json:"cluster"`
	Keys    int    `json:"keys"` // the number of deleted keys
	// Members lists the nodes of an embedded store, each of which must run forget.
	Members []string `json:"members,omitempty"`

	onlyHere bool
}

// NothingToForget is the result for a cluster that has no records.
func NothingToForget(cluster string) *Forgotten { return &Forgotten{Cluster: cluster} }

// Text describes what was deleted.
func (f *Forgotten) Text() string {
	if !f.Changed {
		return fmt.Sprintf("the store has no records of cluster %s; nothing was changed\n", f.Cluster)
	}
	if f.onlyHere {
		return fmt.Sprintf("cluster %s is forgotten on this node; the records are gone once you have done this on each of %s\n", f.Cluster, strings.Join(f.Members, ", "))
	}
	return fmt.Sprintf("cluster %s is forgotten\n", f.Cluster)
}

// Forget shows the cluster's records, and deletes them after a confirmation.
func Forget(ctx context.Context, s *task.Session, o *operation.Client, now stored.Cluster) (*Forgotten, error) {
	s.Sayf("cluster %s in %s:", s.Cluster, strings.TrimSuffix(now.Keys.Prefix(), "/"))
	s.Sayf("  system    %s", now.Initialize.Value)
	s.Sayf("  nodes     %s", strings.Join(clusterstate.Nodes(now), ", "))
	s.Sayf("  history   %d terms", len(now.History.Value))
	s.Sayf("These records and the cluster-wide configuration will be deleted. The data directories are not changed.")
	if err := s.Confirm(ctx, fmt.Sprintf("Forget the cluster %s?", s.Cluster)); err != nil {
		return nil, err
	}
	deleted, err := o.ForgetCluster(ctx, now.Initialize.Value)
	if err != nil {
		return nil, s.Explain(ctx, err)
	}
	return &Forgotten{Changed: true, Cluster: s.Cluster, Keys: deleted}, nil
}

// ForgetEmbedded discards this node's copy of the embedded etcd data while the embedded etcd is
// stopped.
func ForgetEmbedded(ctx context.Context, s *task.Session, cfg *config.Config) (*Forgotten, error) {
	if cfg.Cluster != s.Cluster {
		return nil, task.Usage(fmt.Errorf("this node belongs to cluster %s, not %s", cfg.Cluster, s.Cluster))
	}
	err := daemon.ForgetEmbedded(ctx, cfg, func() error {
		s.Sayf("The embedded store is stopped. This node's copy of it, in %s, will be discarded. The data directory is not changed.", cfg.DCS.Embedded.DataDir)
		return s.Confirm(ctx, fmt.Sprintf("Forget the cluster %s?", cfg.Cluster))
	})
	if err != nil {
		return nil, err
	}
	members := slices.Sorted(maps.Keys(embedded.Current(cfg).DCS.Embedded.Members))
	return &Forgotten{Changed: true, Cluster: cfg.Cluster, Members: members, onlyHere: true}, nil
}
