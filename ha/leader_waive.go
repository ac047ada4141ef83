package ha

import (
	"context"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// waive enables fast failover while the cluster is healthy. It waives the lease of the leader lock,
// which lets the members elect another node as soon as they suspect this one.
func (l *leader) waive(ctx context.Context, v observation) error {
	o, recorded := l.activeTerm, v.records.Quorum
	if _, canSuspend := l.cfg.Postgres.(pg.Suspender); !canSuspend {
		return nil
	}
	if !l.idle || !o.heartbeat.MayWaive() || l.memory.State().Maintenance || l.switches(v) || v.staleReason != "" {
		return nil
	}
	if lead.MayWaive(recorded.Value.Config, l.members(v)) != "" {
		return nil
	}
	nonce, err := injected.Nonce(l.cfg.Rand)
	if err != nil {
		return err
	}
	back, err := injected.Nonce(l.cfg.Rand)
	if err != nil || !o.writeLease.Waive(back) {
		return err
	}
	next := recorded.Value.Next(nonce, recorded.Value.Config)
	next.Deposable = true
	err = l.commitAsLeader(ctx, "quorum/waive", dcs.Txn{
		If:   []dcs.Guard{recorded.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Value: record.Encode(next)}},
	})
	if err != nil {
		o.writeLease.RequestReclaim() // the write may still be applied
	}
	return err
}
