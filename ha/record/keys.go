package record

import (
	"fmt"
	"strconv"
	"strings"
)

// Keys generates the names of a cluster's keys, /<namespace>/<cluster>/...
type Keys struct{ prefix string }

// NewKeys returns the keys of a cluster. Each name must have 1 to 63 characters from a-z, 0-9, '-'
// and '_', and must start with a letter or digit.
func NewKeys(namespace, cluster string) (Keys, error) {
	if err := ValidName("namespace", namespace); err != nil {
		return Keys{}, err
	}
	if err := ValidName("cluster", cluster); err != nil {
		return Keys{}, err
	}
	return Keys{prefix: "/" + namespace + "/" + cluster + "/"}, nil
}

// ValidName validates a namespace, cluster or node name. A node name is limited to 48 characters,
// because together with its incarnation it must fit in PostgreSQL's 63-byte application_name.
func ValidName(what, name string) error {
	limit := 63
	if what == "node" {
		limit = 48
		if len(name) <= limit && len(SlotName(name)) > 63 && strings.ContainsAny(name, "-_") {
			return fmt.Errorf("node name %q: too long for a replication slot name, in which each - and _ takes two characters", name)
		}
	}
	validLength := name != "" && len(name) <= limit
	validCharacters := strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789-_") == ""
	if !validLength || !validCharacters || strings.ContainsAny(name[:1], "-_") {
		return fmt.Errorf("%s name %q: must have 1 to %d characters from a-z, 0-9, - and _, starting with a letter or digit", what, name, limit)
	}
	return nil
}

// Prefix returns the common prefix of all keys.
func (k Keys) Prefix() string { return k.prefix }

// Lock keys.
func (k Keys) Leader() string               { return k.prefix + "leader" }
func (k Keys) EpochManager() string         { return k.prefix + "epoch_manager" }
func (k Keys) Alive(host string) string     { return k.prefix + "alive/" + host }
func (k Keys) QuorumMember(h string) string { return k.prefix + "quorum/members/" + h }
func (k Keys) SyncReplica() string          { return k.prefix + "sync_replica" }
func (k Keys) StandbyLeader() string        { return k.prefix + "standby_leader" }
func (k Keys) Remaster() string             { return k.prefix + "remaster" }
func (k Keys) Namesake(host string) string  { return k.prefix + "namesakes/" + host }
func (k Keys) Stray(host string) string     { return k.prefix + "strays/" + host }
func (k Keys) SwitchoverLock() string       { return k.prefix + "switchover/lock" }

// Record keys.
func (k Keys) Initialize() string           { return k.prefix + "initialize" }
func (k Keys) Timeline() string             { return k.prefix + "timeline" }
func (k Keys) History() string              { return k.prefix + "history" }
func (k Keys) Quorum() string               { return k.prefix + "quorum" }
func (k Keys) ReplicsInfo() string          { return k.prefix + "replics_info" }
func (k Keys) FailoverState() string        { return k.prefix + "failover_state" }
func (k Keys) CurrentPromotingHost() string { return k.prefix + "current_promoting_host" }
func (k Keys) Demotion() string             { return k.prefix + "demotion" }
func (k Keys) ReplacementLock() string      { return k.prefix + "generation/lock" }
func (k Keys) Generation() string           { return k.prefix + "generation" }
func (k Keys) Status() string               { return k.prefix + "status" }
func (k Keys) PatroniFailover() string      { return k.prefix + "failover" }
func (k Keys) SwitchoverState() string      { return k.prefix + "switchover/state" }
func (k Keys) SwitchoverMaster() string     { return k.prefix + "switchover/master" }
func (k Keys) Maintenance() string          { return k.prefix + "maintenance" }
func (k Keys) MaintenanceTS() string        { return k.prefix + "maintenance/ts" }
func (k Keys) MaintenanceMaster() string    { return k.prefix + "maintenance/master" }
func (k Keys) Config() string               { return k.prefix + "config" }
func (k Keys) Certificates() string         { return k.prefix + "certificates" }
func (k Keys) Member(host string) string    { return k.prefix + "members/" + host }
func (k Keys) Removed(host string) string   { return k.prefix + "removed/" + host }
func (k Keys) Repair(id string) string      { return k.prefix + "repairs/" + id }

// Vote returns the key of host's vote in election id.
func (k Keys) Vote(id uint64, host string) string {
	return k.prefix + "election/" + strconv.FormatUint(id, 10) + "/" + host
}
