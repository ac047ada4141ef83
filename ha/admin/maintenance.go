package admin

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/pghad/pghad/dcs"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/operation"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/timectx"
)

// MaintenanceState describes maintenance mode according to the records and to each node. The JSON
// format is stable: fields may be added but are never renamed or removed.
type MaintenanceState struct {
	Mode record.MaintenanceMode `json:"mode"`
	// Since is when maintenance mode was enabled (RFC 3339). Primary is the recorded primary at
	// that time, which must confirm the end of maintenance. Both are "" when maintenance mode is
	// off.
	Since   string `json:"since"`
	Primary string `json:"primary"`
	// Nodes lists all running or recorded nodes, sorted by name.
	Nodes []MaintenanceNode `json:"nodes"`
}

// MaintenanceNode describes one node's maintenance state.
type MaintenanceNode struct {
	Name    string `json:"name"`
	Present bool   `json:"present"` // the agent is publishing its status
	Keeps   bool   `json:"keeps"`   // the node has confirmed maintenance mode
	Why     string `json:"why"`     // the node's status message
}

// On reports whether maintenance mode is in effect. It remains true until the end of maintenance is
// confirmed.
func (s MaintenanceState) On() bool { return s.Mode != record.MaintenanceOff }

// Waiting returns the running nodes that have not yet confirmed the current state, whether that is
// on or off.
func (s MaintenanceState) Waiting() []string {
	return s.names(func(n MaintenanceNode) bool { return n.Present && n.Keeps != s.On() })
}

// Absent returns the recorded nodes that are offline. When they return, they read the records
// before taking any action.
func (s MaintenanceState) Absent() []string {
	return s.names(func(n MaintenanceNode) bool { return !n.Present })
}

func (s MaintenanceState) names(which func(MaintenanceNode) bool) []string {
	names := []string{}
	for _, n := range s.Nodes {
		if which(n) {
			names = append(names, n.Name)
		}
	}
	return names
}

// maintenanceOf extracts the MaintenanceState from a cluster's records.
func maintenanceOf(c stored.Cluster) MaintenanceState {
	s := MaintenanceState{
		Mode: c.Maintenance.Mode.Value, Since: c.Maintenance.Since.Value, Primary: c.Maintenance.Master.Value,
		Nodes: []MaintenanceNode{},
	}
	names := map[string]bool{}
	if c.Quorum.Value.Version > 0 {
		for _, m := range c.Quorum.Value.D() {
			names[m.Node] = true
		}
	}
	for _, h := range c.Members {
		names[h.Name] = true
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		info, present := c.Member(name)
		s.Nodes = append(s.Nodes, MaintenanceNode{Name: name, Present: present, Keeps: info.Maintenance, Why: info.Why})
	}
	return s
}

// Maintenance reads the current maintenance state.
func (o *Operator) Maintenance(ctx context.Context) (MaintenanceState, error) {
	now, err := o.client.Read(ctx)
	if err != nil {
		return MaintenanceState{}, fmt.Errorf("maintenance: %w", err)
	}
	return maintenanceOf(now), nil
}

// EnableMaintenance tells all nodes not to change roles and not to start, stop or promote a server
// until DisableMaintenance is called. There are no elections either, so a cluster without a leader
// stays without one. If maintenance mode is already on, the call has no effect and keeps the start
// time. If the end of maintenance has been requested, the call cancels that request. The by
// argument names the requesting user or program; it is logged but not recorded in the store.
//
// Right after a change of the primary, it first waits up to 5 s for the running quorum members to
// follow the new primary.
//
// It returns ErrRefused if the cluster does not exist, or if the primary has handed over in a
// switchover and the target has not taken over yet.
func (o *Operator) EnableMaintenance(ctx context.Context, by string) error {
	o.awaitFollowers(ctx)
	since := o.client.Now()
	err := o.client.Commit(ctx, operation.Write{What: "enable maintenance", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		return o.enabling(now, since)
	}})
	if err == nil {
		o.cfg.Logger.InfoContext(ctx, "maintenance mode enabled", "by", by)
	}
	return err
}

// awaitFollowers waits for the members to follow the leader, because they would not do so in
// maintenance mode, and commits would be blocked. The wait is limited, because an operator may need
// maintenance mode to repair such a member.
func (o *Operator) awaitFollowers(ctx context.Context) {
	const timeout = 5 * time.Second
	ctx, cancel := timectx.With(ctx, o.cfg.Clock, timeout, "wait for the members to follow the primary")
	defer cancel()
	_ = o.watch(ctx, func(now stored.Cluster, err error) bool { // the caller's own read reports any error
		term, noLeader := now.InOffice()
		if err != nil || noLeader != nil || now.Maintenance.On() {
			return true
		}
		if now.SwitchoverState.Value == record.SwitchoverCommitted {
			return false
		}
		return membersFollow(now, term.ID)
	})
}

// membersFollow reports whether every running quorum member has reached the term and has an
// upstream.
func membersFollow(now stored.Cluster, term uint64) bool {
	for _, m := range now.Quorum.Value.Members {
		node, present := now.Member(m.Node)
		running := present && node.Incarnation == m.Incarnation
		follows := node.Pledge >= term && node.Upstream != ""
		if running && !follows {
			return false
		}
	}
	return true
}

func (o *Operator) enabling(now stored.Cluster, since string) (dcs.Txn, error) {
	m := now.Maintenance
	keys := o.cfg.Keys
	state := now.Failover.Value
	primary := now.Quorum.Value.Primary.Node
	handedOver := now.SwitchoverState.Value == record.SwitchoverCommitted
	targetHasWon := state.Phase == stored.PhaseWon && state.ID == now.Switchover.Value.Next
	switch {
	case m.Mode.Value == record.MaintenanceOn && m.Since.Value != "" && m.Master.Value != "":
		return dcs.Txn{}, nil
	case primary == "":
		return dcs.Txn{}, fmt.Errorf("maintenance %w: the store has no recorded primary; check that the cluster exists", ErrRefused)
	case handedOver && targetHasWon:
		return dcs.Txn{}, fmt.Errorf("maintenance %w: a switchover from %s to %s is about to complete; try again afterward",
			ErrRefused, now.Switchover.Value.Hostname, targetOf(now.Switchover.Value))
	}
	if m.On() { // keep the original start time and primary
		since = cmp.Or(m.Since.Value, since)
		primary = cmp.Or(m.Master.Value, primary)
	}
	txn := o.writeMaintenance(m, record.MaintenanceOn, since, primary)
	txn.If = append(txn.If, now.Quorum.Guard(keys.Quorum()), now.SwitchoverState.Guard(keys.SwitchoverState()))
	return txn, nil
}

// writeMaintenance returns a transaction that writes the three maintenance records, guarded by
// their revisions.
func (o *Operator) writeMaintenance(m stored.Maintenance, mode record.MaintenanceMode, since, primary string) dcs.Txn {
	keys := o.cfg.Keys
	return dcs.Txn{
		If: []dcs.Guard{
			m.Mode.Guard(keys.Maintenance()), m.Since.Guard(keys.MaintenanceTS()), m.Master.Guard(keys.MaintenanceMaster()),
		},
		Then: []dcs.Op{
			{Key: keys.Maintenance(), Value: []byte(mode)},
			{Key: keys.MaintenanceTS(), Value: []byte(since)},
			{Key: keys.MaintenanceMaster(), Value: []byte(primary)},
		},
	}
}

// DisableMaintenance requests the end of maintenance mode. The mode ends once the node that was the
// primary when maintenance began has confirmed that its data matches the records; see
// AwaitMaintenance. The call has no effect if maintenance mode is off or already ending.
func (o *Operator) DisableMaintenance(ctx context.Context) error {
	err := o.client.Commit(ctx, operation.Write{What: "disable maintenance", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		m := now.Maintenance
		if !m.On() || m.Mode.Value == record.MaintenanceLeaving && m.Master.Value != "" {
			return dcs.Txn{}, nil
		}
		// If the maintenance records were written manually, they may lack the name of the node that
		// must confirm the end of maintenance.
		primary := cmp.Or(m.Master.Value, now.Quorum.Value.Primary.Node)
		return o.writeMaintenance(m, record.MaintenanceLeaving, m.Since.Value, primary), nil
	}})
	if err == nil {
		o.cfg.Logger.InfoContext(ctx, "maintenance mode disabled")
	}
	return err
}

// ForceMaintenanceOff ends maintenance mode without confirmation from the node that was the primary
// at its start. The caller must ensure that no server on that node accepts writes, because another
// node may be promoted immediately.
//
// It returns ErrRefused if that node's agent or PostgreSQL server is running. The node can then
// confirm by itself, or must be stopped first.
func (o *Operator) ForceMaintenanceOff(ctx context.Context) error {
	err := o.client.Commit(ctx, operation.Write{What: "force the end of maintenance", Plan: func(now stored.Cluster) (dcs.Txn, error) {
		m := now.Maintenance
		if !m.On() {
			return dcs.Txn{}, nil
		}
		primary := cmp.Or(m.Master.Value, now.Quorum.Value.Primary.Node)
		_, present := now.Member(primary)
		switch {
		case present:
			return dcs.Txn{}, fmt.Errorf("force %w: the agent on %s is running and can confirm the end of maintenance; to force it, stop the agent and PostgreSQL there first", ErrRefused, primary)
		case slices.Contains(now.Alive, primary):
			return dcs.Txn{}, fmt.Errorf("force %w: PostgreSQL on %s is running; stop it first", ErrRefused, primary)
		}
		txn := o.writeMaintenance(m, record.MaintenanceOff, "", "")
		if primary != "" {
			txn.If = append(txn.If,
				dcs.Guard{Key: o.cfg.Keys.Member(primary), Absent: true}, dcs.Guard{Key: o.cfg.Keys.Alive(primary), Absent: true})
		}
		return txn, nil
	}})
	if err == nil {
		o.cfg.Logger.WarnContext(ctx, "maintenance mode ended by force")
	}
	return err
}

// AwaitMaintenance waits until maintenance mode is on or off, as requested, and all running nodes
// have confirmed that. It calls progress, which may be nil, after every change. It does not wait
// for offline nodes (see MaintenanceState.Absent), but it keeps waiting during a store outage.
//
// It returns the cause of ctx if ctx is done, or ErrOvertaken if another client has requested the
// opposite state. In both cases it also returns the last state that it read.
func (o *Operator) AwaitMaintenance(ctx context.Context, on bool, progress func(MaintenanceState)) (MaintenanceState, error) {
	var (
		state     MaintenanceState
		seen      bool
		overtaken bool
	)
	err := o.watch(ctx, func(now stored.Cluster, err error) bool {
		if err != nil {
			return false
		}
		before := state
		state = maintenanceOf(now)
		changed := !seen || before.Mode != state.Mode || !slices.Equal(before.Nodes, state.Nodes)
		seen = true
		if changed && progress != nil {
			progress(state)
		}
		if on {
			overtaken = state.Mode != record.MaintenanceOn
		} else {
			overtaken = state.Mode == record.MaintenanceOn
		}
		return overtaken || state.On() == on && len(state.Waiting()) == 0
	})
	switch {
	case err != nil:
		return state, fmt.Errorf("wait for maintenance: %w", err)
	case overtaken:
		return state, fmt.Errorf("wait for maintenance: %w: the mode is now %q", ErrOvertaken, state.Mode)
	}
	return state, nil
}

// AwaitPause waits until maintenance mode is on or off, as requested, and Config.Pause, the flag
// that Patroni's tools read, has the same state. If ctx is done, it returns the cause of ctx.
func (o *Operator) AwaitPause(ctx context.Context, on bool) error {
	err := o.watch(ctx, func(now stored.Cluster, err error) bool {
		return err == nil && now.Maintenance.On() == on && now.Config.Value.Pause == on
	})
	if err != nil {
		return fmt.Errorf("wait for maintenance: %w", err)
	}
	return nil
}
