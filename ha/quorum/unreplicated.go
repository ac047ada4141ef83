package quorum

import "github.com/pghad/pghad/pg"

// This file decides what commits wait for while k is 0, so that the record claims no second copy.

// absentReplica is a name that no standby has, because node names contain no "!".
const absentReplica = "pghad!replica"

// WaitsForReplica reports whether the primary must neither admit clients nor acknowledge commits,
// because it has the only copy of data that is meant to be replicated.
func (c Config) WaitsForReplica(relaxed bool) bool {
	return c.AwaitReplica && c.K == 0 && c.Mode != ModeAsync && !relaxed
}

// InMode returns the quorum after a change to the given mode. The empty mode changes nothing.
func (c Config) InMode(mode Mode) Config {
	if mode == "" || mode == c.Mode {
		return c
	}
	leavesAsync := c.Mode == ModeAsync
	c.Mode = mode
	if mode == ModeAsync {
		return c.withK(0)
	}
	if leavesAsync && len(c.Members) > 0 {
		c.AwaitReplica = true
		c.Inherited = ""
	}
	return c
}

// PrimarySetting returns the synchronous_standby_names with which the primary runs. It differs from
// [Config.Setting] only while k is 0.
func (c Config) PrimarySetting(relaxed bool) pg.SyncSetting {
	switch {
	case c.K > 0 || c.Mode == ModeAsync:
		return c.Setting()
	// Closing client access is not enough. It stops neither open sessions nor background workers.
	case c.WaitsForReplica(relaxed):
		return pg.SyncSetting{Method: pg.SyncAny, K: 1, Names: []string{absentReplica}}
	default:
		inherited, _ := pg.ParseSyncSetting(c.Inherited) // Validate rejects an invalid value.
		return inherited
	}
}

// LacksStandbys reports whether too few standbys are streaming for the primary's current setting. Unlike
// the record, that setting can name standbys that are not members.
func LacksStandbys(view pg.SyncView) bool {
	serving := 0
	for _, sender := range view.Senders {
		if sender.State == "streaming" && sender.Priority > 0 {
			serving++
		}
	}
	return serving < view.Setting.K
}

// Alone returns the quorum in which the data of one node replaces all other copies. The node must
// wait for a replica, unless the cluster has never relied on one.
func (c Config) Alone(primary Member) Config {
	reliesOnReplica := c.AwaitReplica || len(c.Members) > 0 || c.Inherited != ""
	return Config{Mode: c.Mode, Primary: primary, AwaitReplica: reliesOnReplica}
}

// withK returns the quorum with another k. A cluster whose commits have once waited for a member
// never serves alone again in strict mode.
func (c Config) withK(k int) Config {
	if k == c.K {
		return c
	}
	c.K = k
	c.AwaitReplica = k == 0
	c.Inherited = ""
	return c
}
