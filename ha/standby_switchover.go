package ha

import (
	"context"
	"errors"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/leasing"
)

// handOver releases the standby leader lock for the target of a switchover.
func (s *standbyCluster) handOver(ctx context.Context, now record.Cluster) error {
	err := s.endSwitchover(ctx, now, record.SwitchoverCommitted, "", leasing.Deletions(s.keys.StandbyLeader())...)
	if !errors.Is(err, dcs.ErrConflict) { // the write may have been applied
		s.drop(ctx, &s.lease)
	}
	return err
}

// endSwitchover records the phase with which this node's part of the switchover ends.
func (s *standbyCluster) endSwitchover(ctx context.Context, now record.Cluster, phase record.SwitchoverPhase, reason string, more ...dcs.Op) error {
	keys, asked := s.keys, now.Switchover.Value
	asked.Reason = reason
	s.cfg.Logger.InfoContext(ctx, "switchover of the standby leader", "state", string(phase), "from", asked.Hostname, "to", asked.Target.Node, "reason", reason)
	return s.commit(ctx, "switchover", dcs.Txn{
		If: []dcs.Guard{now.SwitchoverState.Guard(keys.SwitchoverState()), now.Switchover.Guard(keys.SwitchoverMaster())},
		Then: append([]dcs.Op{
			{Key: keys.SwitchoverState(), Value: []byte(phase)},
			{Key: keys.SwitchoverMaster(), Value: record.Encode(asked)},
		}, more...),
	})
}
