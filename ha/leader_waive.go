package ha

import (
	"context"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/internal/lead"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/injected"
	"github.com/pghad/pghad/pg"
)

// waive gives the members the right to elect another node as soon as they miss this one, when all is well.
func (l *leader) waive(ctx context.Context, v observation) error {
	o, recorded := l.office, v.records.Quorum
	if _, canSuspend := l.cfg.Postgres.(pg.Suspender); !canSuspend {
		return nil
	}
	if !l.idle || !o.keeper.MayWaive() || l.memory.State().Maintenance || l.switches(v) || v.forgotten != "" {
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
	if err != nil || !o.warrant.Waive(back) {
		return err
	}
	next := recorded.Value.Next(nonce, recorded.Value.Config)
	next.Deposable = true
	err = l.commitAsLeader(ctx, "quorum/waive", dcs.Txn{
		If:   []dcs.Guard{recorded.Guard(l.keys.Quorum())},
		Then: []dcs.Op{{Key: l.keys.Quorum(), Value: record.Encode(next)}},
	})
	if err != nil {
		o.warrant.Reclaims() // it may take effect yet
	}
	return err
}
