package publish

import (
	"strings"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/internal/stored"
)

// Pause keeps the `pause` field of `config`, which only Patroni's tools read, consistent with
// maintenance mode. Only the leader calls it.
func Pause(now stored.Cluster) Plan {
	on := now.Maintenance.On()
	keys := now.Keys
	if now.Config.Exists() && now.Config.Value.Pause == on {
		return Plan{}
	}
	if now.ConfigErr != nil || now.Config.Value.Patroni != nil {
		return Plan{} // an unreadable record, or one with Patroni's keys, is reported elsewhere
	}
	plan := Plan{Why: "maintenance mode is off", Effect: "config/pause"}
	switch {
	case on:
		plan.Why = "maintenance mode is on"
	case !now.Config.Exists():
		plan.Why = "there is no record"
	}
	plan.Txn.If = []dcs.Guard{now.Config.Guard(keys.Config()), now.Maintenance.Mode.Guard(keys.Maintenance())}
	plan.Txn.Then = []dcs.Op{{Key: keys.Config(), Value: stored.EncodeWithPause(now.Config.Value, on)}}
	return plan
}

// Switchover publishes the scheduled switchover for Patroni's tools. Only the leader calls it. It
// also removes a request that patronictl writes directly when it cannot reach any node, because no
// node has validated that request.
func Switchover(now stored.Cluster) Plan {
	shown := now.PatroniFailover
	scheduled := now.ShownSwitchover()
	if shown.Value == scheduled || now.SwitchoverErr != nil {
		return Plan{}
	}
	plan := Plan{Why: "a switchover is scheduled", Effect: "failover/show"}
	if scheduled == "" {
		plan.Why = "no switchover is scheduled"
	}
	if strings.Contains(shown.Value, `"leader"`) {
		plan.Ignored = shown.Value
	}
	keys := now.Keys
	plan.Txn.If = []dcs.Guard{shown.Guard(keys.PatroniFailover()), now.SwitchoverState.Guard(keys.SwitchoverState())}
	plan.Txn.Then = []dcs.Op{{Key: keys.PatroniFailover(), Value: []byte(scheduled)}}
	return plan
}
