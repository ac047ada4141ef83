package ha

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/site"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/injected"
)

// sourceCluster returns the source cluster, updated from the current settings and records.
func (s *standbyCluster) sourceCluster(v observation) *site.Site {
	s.site.Source, s.site.System = s.settings.Source, v.records.Initialize.Value
	return s.site
}

// bootstrap creates a standby cluster by recording the source's system identifier and the standby
// state. The node then clones the data like any other node of the cluster.
func (s *standbyCluster) bootstrap(ctx context.Context, v observation) (time.Duration, error) {
	if len(s.settings.Source) == 0 {
		return s.cfg.Timing.Observe, errors.New("could not create a standby cluster: no source server is configured")
	}
	source, err := s.sourceCluster(v).Search(ctx)
	if err != nil {
		return s.cfg.Timing.Observe, err
	}
	nonce, err := injected.Nonce(s.cfg.Rand)
	if err != nil {
		return 0, err
	}
	keys, none := s.keys, record.Quorum{Config: quorum.Config{Mode: s.cfg.Mode}}
	txn := dcs.Txn{Then: []dcs.Op{
		{Key: keys.Initialize(), Value: []byte(source.Remote.SystemID)},
		{Key: keys.Quorum(), Value: record.Encode(none.Follow(nonce, record.Standby{Since: s.cfg.Wall().UTC().Format(time.RFC3339), By: s.cfg.Name}))},
	}}
	for _, key := range []string{keys.Initialize(), keys.Quorum(), keys.FailoverState(), keys.History(), keys.Leader()} {
		txn.If = append(txn.If, dcs.Guard{Key: key, Absent: true})
	}
	asked, cancel := s.request(ctx, "creating the cluster records")
	defer cancel()
	err = s.cfg.Effects.Run("standby/found", func() error {
		_, err := s.cfg.Store.Commit(asked, txn)
		return err
	})
	if errors.Is(err, dcs.ErrConflict) {
		s.follower.why = "another node created the cluster"
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("could not create the cluster records: %w", err)
	}
	s.cfg.Logger.InfoContext(ctx, "standby cluster created", "system", source.Remote.SystemID, "follows", source.Upstream.Address())
	return 0, nil
}
