package pgctl

import (
	"slices"
	"strings"

	"github.com/pghad/pghad/pg"
)

const (
	// subscriptionIsAsynchronous matches the rows of pg_subscription that have PostgreSQL's default for
	// synchronous_commit. The user has chosen any other level.
	subscriptionIsAsynchronous = `lower(subsynccommit) IN ('off', 'false', 'no', '0')`
	// moduleProtectsSubscriptions is true if the commit module treats that default as on. Older builds
	// of the module do not.
	moduleProtectsSubscriptions = `current_setting('pghad_hold.subscriptions', true) IS NOT NULL`
)

// logicalQuery reads a server's part in logical replication as one JSON value, which decodes into
// logicalRow. Columns that older versions lack are read through to_jsonb. pg_subscription is shared
// by all databases.
const logicalQuery = `json_build_object(
 'failover_slots', current_setting('wal_level') = 'logical'
   AND current_setting('synchronized_standby_slots', true) IS NOT NULL,
 'setting', current_setting('synchronized_standby_slots', true),
 'connected', (SELECT json_agg(slot_name) FROM pg_replication_slots WHERE slot_type = 'physical' AND active),
 'slots', (SELECT json_agg(json_build_object('name', slot_name, 'database', database,
    'failover', to_jsonb(s) -> 'failover', 'active', active AND NOT r.recovery,
    'invalid', wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL) ORDER BY slot_name)
   FROM pg_replication_slots s WHERE slot_type = 'logical' AND NOT temporary AND confirmed_flush_lsn IS NOT NULL),
 'unprotected', NOT (` + moduleProtectsSubscriptions + `)
   AND EXISTS (SELECT FROM pg_subscription WHERE ` + subscriptionIsAsynchronous + `),
 'subscriptions', (SELECT json_agg(json_build_object('name', subname, 'database', datname,
    'waits', lower(subsynccommit) IN ('on', 'true', 'yes', '1', 'remote_apply')
      OR ` + subscriptionIsAsynchronous + ` AND ` + moduleProtectsSubscriptions + `) ORDER BY datname, subname)
   FROM pg_subscription JOIN pg_database d ON d.oid = subdbid))`

// logicalRow is the result of logicalQuery.
type logicalRow struct {
	pg.Logical
	Setting   string   `json:"setting"`   // synchronized_standby_slots
	Connected []string `json:"connected"` // the active physical slots
	// Unprotected is true if a subscription needs the subscriptionKeeper.
	Unprotected bool `json:"unprotected"`
}

func (r logicalRow) status() pg.Logical {
	status := r.Logical
	isSeparator := func(c rune) bool { return strings.ContainsRune(", \t\"", c) }
	status.StandbySlots = strings.FieldsFunc(strings.ToLower(r.Setting), isSeparator)
	if len(status.StandbySlots) == 0 {
		status.StandbySlots = nil
	}
	for _, name := range status.StandbySlots {
		if !slices.Contains(r.Connected, name) {
			status.Inactive = append(status.Inactive, name)
		}
	}
	return status
}
