package fitness

import (
	"context"
	"encoding/json"
	"fmt"
	"math/bits"
	"time"

	"github.com/pghad/pghad/internal/postgres/client"
	"github.com/pghad/pghad/internal/warn"
	"github.com/pghad/pghad/pg"
)

const (
	// retainedWALThreshold is the amount of WAL retained by an inactive slot that triggers a
	// warning.
	retainedWALThreshold = 256 << 20
	// preparedAgeThreshold is the age at which a prepared transaction triggers a warning.
	preparedAgeThreshold = time.Hour
)

// Before PostgreSQL 19, the members of all multixacts share a space of 2^32 entries, which can run
// out long before the multixact IDs do. PostgreSQL does not report its use, but it fills the files of
// pg_multixact/members in order. Autovacuum starts to reclaim the space when half of it is used.
const (
	minVersionWideMembers = 190000
	memberSpaceBytes      = 5 << 32 // a transaction ID and a flag byte for each member
	memberBytesThreshold  = memberSpaceBytes / 4 * 3
)

// Maintenance is the state of a running server as returned by InspectMaintenance.
type Maintenance struct {
	Standby bool        `json:"standby"`
	Version int         `json:"version"`
	Slots   resourceUse `json:"slots"`   // max_replication_slots
	Senders resourceUse `json:"senders"` // max_wal_senders
	// Unused lists the inactive slots, except those that pghad maintains for nodes.
	Unused   []inactiveSlot        `json:"unused"`
	Prepared []preparedTransaction `json:"prepared"`
	Segment  uint64                `json:"segment"`
	// MemberBytes is the approximate size of pg_multixact/members.
	MemberBytes uint64 `json:"members"`
	// CollationMismatches lists the databases whose recorded collation version differs from the
	// operating system's.
	CollationMismatches []collationMismatch `json:"resorted"`
}

// resourceUse holds the current and maximum use of a resource.
type resourceUse struct {
	Used int `json:"used"`
	Max  int `json:"most"`
}

// inactiveSlot is an inactive replication slot.
type inactiveSlot struct {
	Name    string `json:"name"`
	Logical bool   `json:"logical"`
	Synced  bool   `json:"synced"` // synchronized from the primary
	Lost    bool   `json:"lost"`
	Kept    uint64 `json:"kept"` // bytes of retained WAL
}

// preparedTransaction is a prepared transaction that has not been committed or rolled back.
type preparedTransaction struct {
	GID   string    `json:"gid"`
	Since time.Time `json:"since"`
}

// InspectMaintenance queries the state of a server.
func InspectMaintenance(ctx context.Context, s *client.Session) (found Maintenance, err error) {
	row, err := s.Row(ctx, maintenanceQuery)
	if err != nil {
		return found, err
	}
	if err := json.Unmarshal([]byte(row[0]), &found); err != nil {
		return found, fmt.Errorf("could not parse slot and transaction status: %w", err)
	}
	if found.Version < minVersionCollationTracking {
		return found, nil
	}
	rows, err := s.Rows(ctx, collationQuery)
	for _, row := range rows {
		mismatch := collationMismatch{Database: row[0], Before: row[1], Now: row[2]}
		found.CollationMismatches = append(found.CollationMismatches, mismatch)
	}
	return found, err
}

// collationMismatch is a database with its recorded and actual collation versions.
type collationMismatch struct {
	Database string `json:"database"`
	Before   string `json:"before"`
	Now      string `json:"now"`
}

// minVersionCollationTracking is the first PostgreSQL version that records a database's collation
// version.
const minVersionCollationTracking = 150000

const collationQuery = `SELECT datname, datcollversion, pg_database_collation_actual_version(oid) FROM pg_database
WHERE datallowconn AND datcollversion <> pg_database_collation_actual_version(oid) ORDER BY datname`

// nodeSlotPrefix is the name prefix of the slots that pghad maintains for nodes. The WAL that they
// retain is reported with each node instead.
const nodeSlotPrefix = "pghad_"

const maintenanceQuery = `SELECT json_build_object('standby', r.recovery,
 'version', current_setting('server_version_num')::int,
 'segment', pg_size_bytes(current_setting('wal_segment_size')),
 'members', (SELECT count(*) * 32 * current_setting('block_size')::int FROM pg_ls_dir('pg_multixact/members')),
 'slots', json_build_object('used', (SELECT count(*) FROM pg_replication_slots),
   'most', current_setting('max_replication_slots')::int),
 'senders', json_build_object('used', (SELECT count(*) FROM pg_stat_replication),
   'most', current_setting('max_wal_senders')::int),
 'unused', (SELECT json_agg(json_build_object('name', slot_name, 'logical', slot_type = 'logical',
    'synced', coalesce(to_jsonb(s) ->> 'synced', 'false') = 'true',
    'lost', coalesce(wal_status = 'lost', false), 'kept', greatest(0, coalesce(r.at - restart_lsn, 0))) ORDER BY slot_name)
   FROM pg_replication_slots s WHERE NOT active AND NOT temporary AND NOT starts_with(slot_name, '` + nodeSlotPrefix + `')),
 'prepared', (SELECT json_agg(json_build_object('gid', gid, 'since', prepared) ORDER BY prepared)
   FROM pg_prepared_xacts))
FROM (SELECT pg_is_in_recovery() AS recovery,
  CASE WHEN pg_is_in_recovery() THEN coalesce(pg_last_wal_replay_lsn(), '0/0')
    ELSE pg_current_wal_flush_lsn() END AS at) r`

// Warnings returns one message for each problem that an operator should know about.
func (s Maintenance) Warnings(now time.Time) (warnings []pg.Warning) {
	if s.Slots.Used >= s.Slots.Max {
		warnings = append(warnings, warn.SlotsExhausted.Newf("all %d replication slots are in use, so no further replica, backup or subscription can connect. "+
			"Drop unneeded slots (see pg_replication_slots), or raise max_replication_slots", s.Slots.Max))
	}
	if !s.Standby && s.Senders.Used >= s.Senders.Max {
		warnings = append(warnings, warn.SlotsExhausted.Newf("all %d walsenders for replicas, backups and subscriptions are in use; raise max_wal_senders", s.Senders.Max))
	}
	if !s.Standby && s.Version < minVersionWideMembers && s.MemberBytes >= memberBytesThreshold {
		warnings = append(warnings, warn.Wraparound.Newf("%d%% of the multixact member space is in use; at its wraparound limit, concurrent row locks and foreign key checks fail. "+
			"End old transactions, and then run vacuumdb --all --freeze", s.MemberBytes*100/memberSpaceBytes))
	}
	cannotDecode := s.Standby && s.Version < minVersionStandbyDecoding
	for _, slot := range s.Unused {
		drop := "SELECT pg_catalog.pg_drop_replication_slot('" + slot.Name + "')"
		switch {
		case slot.Lost:
			warnings = append(warnings, warn.SlotLost.Newf("replication slot %s has lost WAL that its consumer had not read; the consumer has missed changes and must resynchronize with a new slot. To drop the slot: %s", slot.Name, drop))
		case cannotDecode && slot.Logical && !slot.Synced:
			warnings = append(warnings, warn.SlotInactive.Newf("logical replication slot %s is left over from when this node was the primary and cannot be used on a replica. It retains %s of WAL and blocks vacuuming of the catalogs. "+
				"If its consumer no longer needs it, run: %s", slot.Name, approxSize(slot.Kept), drop))
		case slot.Kept >= retainedWALThreshold:
			warnings = append(warnings, warn.SlotInactive.Newf("replication slot %s is inactive and retains %s of WAL; start its consumer, or drop the slot: %s", slot.Name, approxSize(slot.Kept), drop))
		}
	}
	for _, d := range s.CollationMismatches {
		warnings = append(warnings, warn.Collation.Newf("collation version mismatch in database %s: this host provides version %s, but the indexes were built with %s, so queries may miss rows. "+
			"To list the indexes to rebuild, run psql -f /usr/share/doc/pghad/examples/collations.sql in that database", d.Database, d.Now, d.Before))
	}
	for _, p := range s.Prepared {
		if !s.Standby && now.Sub(p.Since) >= preparedAgeThreshold {
			warnings = append(warnings, warn.PreparedTransaction.Newf("transaction %q has been prepared since %s; it holds locks and prevents VACUUM from removing dead rows. Finish it with COMMIT PREPARED or ROLLBACK PREPARED",
				p.GID, p.Since.UTC().Format(time.RFC3339)))
		}
	}
	return warnings
}

// minVersionStandbyDecoding is the first PostgreSQL version that supports logical slots on a
// standby.
const minVersionStandbyDecoding = 160000

// approxSize rounds a size down to a power of two, so that a warning rarely changes while the size
// grows.
func approxSize(size uint64) string {
	if size < 1<<20 {
		return "some"
	}
	size = 1 << (bits.Len64(size) - 1)
	if size < 1<<30 {
		return fmt.Sprintf("more than %d MB", size>>20)
	}
	return fmt.Sprintf("more than %d GB", size>>30)
}
