package metrics

import (
	"slices"
	"strconv"
	"strings"

	"github.com/pghad/pghad/ha/api"
	"github.com/pghad/pghad/pg"
)

// patroniStates lists Patroni's PostgreSQL states. The value of patroni_postgres_state is an index
// into this list.
var patroniStates = []string{
	"initializing new cluster", "initdb failed", "running custom bootstrap script", "custom bootstrap failed", "creating replica",
	"running", "starting", "starting after custom bootstrap", "start failed", "restarting", "restart failed", "stopping", "stopped",
	"stop failed", "crashed",
}

// patroniGauges returns the Patroni-compatible metrics.
func patroniGauges() []gauge {
	one := func(name, help string, value func(v view) float64) gauge {
		return gauge{name: name, help: help, read: func(v view, emit func(float64, ...string)) { emit(value(v)) }}
	}
	flag := func(name, help string, is func(v view) bool) gauge {
		return one(name, help, func(v view) float64 { return number(is(v)) })
	}
	position := func(name, help string, role pg.Role, at func(s pg.Status) pg.LSN) gauge {
		g := one(name, help, func(v view) float64 {
			if v.Server.Role != role {
				return 0
			}
			return float64(at(v.Server))
		})
		g.counter = true
		return g
	}
	return []gauge{
		one("patroni_version", "Patroni version that the REST API and these metrics are compatible with (40104 means 4.1.4).", func(view) float64 {
			return versionNumber(api.PatroniVersion)
		}),
		flag("patroni_postgres_running", "1 if PostgreSQL is running and responding.", func(v view) bool { return v.summary.State == "running" }),
		one("patroni_postmaster_start_time", "Start time of PostgreSQL in seconds since the Unix epoch; 0 if unknown.", func(v view) float64 {
			return epoch(v.Server.StartedAt)
		}),
		flag("patroni_primary", "1 if this node is the primary and accepts writes (same as GET /primary).", func(v view) bool { return v.summary.Role == "primary" }),
		position("patroni_xlog_location", "WAL flush position of the primary, in bytes; 0 on a standby.", pg.RolePrimary,
			func(s pg.Status) pg.LSN { return s.Flushed }),
		flag("patroni_standby_leader", "1 if this node is the leader of a standby cluster.", func(v view) bool { return v.summary.Role == "standby_leader" }),
		flag("patroni_replica", "1 if this node is a replica.", func(v view) bool { return v.summary.Role == "replica" }),
		flag("patroni_sync_standby", "1 if this node is the synchronous standby in sync mode.", func(v view) bool { return v.summary.SyncStandby }),
		flag("patroni_quorum_standby", "1 if this node is a quorum standby in quorum mode.", func(v view) bool { return v.summary.QuorumStandby }),
		position("patroni_xlog_received_location", "WAL receive position of a standby, in bytes; 0 on a primary.", pg.RoleStandby,
			func(s pg.Status) pg.LSN { return s.Received }),
		position("patroni_xlog_replayed_location", "WAL replay position of a standby, in bytes; 0 on a primary.", pg.RoleStandby,
			func(s pg.Status) pg.LSN { return s.Replayed }),
		flag("patroni_xlog_paused", "1 if WAL replay is paused.", func(v view) bool { return v.Server.ReplayPaused }),
		flag("patroni_postgres_streaming", "1 if this standby is streaming WAL.", func(v view) bool { return v.summary.Streaming }),
		one("patroni_postgres_server_version", "PostgreSQL version (150018 means 15.18); 0 if PostgreSQL is not responding.", func(v view) float64 {
			return float64(v.Server.Version)
		}),
		flag("patroni_cluster_unlocked", "1 if no node held the leader lock when this node last read the store.", func(v view) bool { return v.health.Leader == "" }),
		flag("patroni_failsafe_mode_is_active", "1 if this node remains the primary while the store is unavailable.", func(v view) bool {
			return v.summary.Role == "primary" && v.StoreErr != ""
		}),
		one("patroni_postgres_timeline", "PostgreSQL timeline; 0 if PostgreSQL is not responding.", func(v view) float64 { return float64(v.Server.Timeline) }),
		one("patroni_dcs_last_seen", "Time of the last successful read from the store, in seconds since the Unix epoch; 0 if there has been none.", func(v view) float64 { return epoch(v.ReadAt) }),
		flag("patroni_pending_restart", "1 if PostgreSQL must be restarted to apply changed settings.", func(v view) bool { return len(v.Server.Pending) > 0 }),
		flag("patroni_is_paused", "1 if maintenance mode is on.", func(v view) bool { return v.Local.Maintenance }),
		one("patroni_postgres_state", "State of PostgreSQL: 4 creating replica, 5 running, 6 starting, 11 stopping, 12 stopped, 14 crashed, -1 unknown.",
			func(v view) float64 { return float64(slices.Index(patroniStates, v.summary.State)) }),
	}
}

// versionNumber converts a dotted version to a number with two digits per component.
func versionNumber(version string) float64 {
	number := 0
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part) // the version is a valid constant
		number = 100*number + n
	}
	return float64(number)
}
