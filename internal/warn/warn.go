// Package warn defines the codes of all warnings. Each code needs a section in docs/runbooks.md.
package warn

import (
	"fmt"
	"slices"

	"github.com/pghad/pghad/pg"
)

// Code identifies a kind of warning. Released codes never change.
type Code string

// These codes concern the fault tolerance of the cluster. Also add new ones to HealthCodes.
const (
	NoWrites         Code = "no_writes"
	Maintenance      Code = "maintenance"
	NodeDown         Code = "node_down"
	Standbys         Code = "standbys"
	Candidates       Code = "candidates"
	StoreMemberDown  Code = "store_member_down"
	StoreMembers     Code = "store_members"
	StrictOff        Code = "strict_off"
	ConfigDiffers    Code = "config_differs"
	Preserved        Code = "preserved"
	Stray            Code = "stray"
	LogicalSlot      Code = "logical_slot"
	LogicalSlotsLost Code = "logical_slots_lost"
	ConsumersStalled Code = "consumers_stalled"
	Subscription     Code = "subscription"
	Archive          Code = "archive"
	AtRisk           Code = "at_risk"
	WitnessFull      Code = "witness_full"
	Zones            Code = "zones"
	Wraparound       Code = "wraparound"
	ReplayLag        Code = "replay_lag"
	Unfit            Code = "unfit"
	CannotStart      Code = "cannot_start"
	Store            Code = "store"
	StoreReadOnly    Code = "store_read_only"

	SynchronousCommit Code = "synchronous_commit"
	ReplacedBinaries  Code = "replaced_binaries"
	OtherSite         Code = "other_site"
	SiteIncomplete    Code = "site_incomplete"
	BothSitesWrite    Code = "both_sites_write"
)

// These codes concern one node or one record.
const (
	APIUnreachable      Code = "api_unreachable"
	AppPassword         Code = "app_password"
	ArchiveGap          Code = "archive_gap"
	ArchiveTimelines    Code = "archive_timelines"
	Certificate         Code = "certificate"
	Collation           Code = "collation"
	ConfigRejected      Code = "config_rejected"
	DiscardedData       Code = "discarded_data"
	DiskSpace           Code = "disk_space"
	DuplicateNode       Code = "duplicate_node"
	HBAOverridden       Code = "hba_overridden"
	LateHeartbeats      Code = "late_heartbeats"
	NoSessions          Code = "no_sessions"
	PreparedTransaction Code = "prepared_transaction"
	RecloneFailed       Code = "reclone_failed"
	ReplicationAccess   Code = "replication_access"
	SlotInactive        Code = "slot_inactive"
	SlotLost            Code = "slot_lost"
	SlotsExhausted      Code = "slots_exhausted"
	SlowFailover        Code = "slow_failover"
	UnarchivedWAL       Code = "unarchived_wal"
	Unguarded           Code = "unguarded"
	UnprotectedAPI      Code = "unprotected_api"
	UnprotectedStore    Code = "unprotected_store"
	UnreadableRecord    Code = "unreadable_record"
	Other               Code = "other" // from an older agent, or from ha.NodeConfig.Warnings
)

// HealthCodes returns the codes that concern the fault tolerance of the cluster.
func HealthCodes() []Code {
	return []Code{
		NoWrites, Maintenance, NodeDown, Standbys, Candidates, StoreMemberDown, StoreMembers,
		StrictOff, ConfigDiffers, Preserved, Stray, LogicalSlot, LogicalSlotsLost, ConsumersStalled,
		Subscription, Archive, AtRisk, WitnessFull, Zones, Wraparound, ReplayLag, Unfit,
		CannotStart, Store, StoreReadOnly, SynchronousCommit, ReplacedBinaries,
		OtherSite, SiteIncomplete, BothSitesWrite,
	}
}

// Newf returns a warning with this code.
func (c Code) Newf(format string, args ...any) pg.Warning {
	return pg.Warning{Code: string(c), Text: fmt.Sprintf(format, args...)}
}

// Each returns a warning with this code for each text.
func (c Code) Each(texts ...string) (warnings []pg.Warning) {
	for _, text := range texts {
		warnings = append(warnings, pg.Warning{Code: string(c), Text: text})
	}
	return warnings
}

// Split returns the codes and the texts of warnings, in the same order.
func Split(warnings []pg.Warning) (codes, texts []string) {
	for _, w := range warnings {
		codes = append(codes, w.Code)
		texts = append(texts, w.Text)
	}
	return codes, texts
}

// IsOutage reports whether a health warning means that a part of the cluster is not working, as
// opposed to a weakness of its layout or configuration.
func IsOutage(w pg.Warning) bool {
	return slices.Contains([]Code{NoWrites, NodeDown, Preserved, StoreMemberDown}, Code(w.Code))
}
