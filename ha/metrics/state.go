package metrics

import (
	"math"
	"time"

	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// noLimit is the threshold above which a write lease is reported as unlimited. Such a lease ends
// only through an event, not by expiring.
const noLimit = 24 * time.Hour

// stateGauges returns the gauges that Patroni does not have. Only the primary reports the quorum
// and lag metrics.
func stateGauges() []gauge {
	primaryOnly := func(name, help string, value func(v view, recorded quorum.Config) int) gauge {
		return gauge{name: name, help: help, read: func(v view, emit func(float64, ...string)) {
			if v.isPrimary() && v.Records != nil {
				emit(float64(value(v, v.Records.Quorum.Value.Config)))
			}
		}}
	}
	return []gauge{
		{
			name: "pghad_build_info", help: "Always 1; the version label contains the pghad version.", labels: []string{"version"},
			read: func(v view, emit func(float64, ...string)) { emit(1, v.AgentVersion) },
		},
		{
			name: "pghad_hung", help: "1 if the agent's main loop is stuck, in which case its other metrics are stale.",
			read: func(v view, emit func(float64, ...string)) { emit(number(v.Hangs != "")) },
		},
		{
			name: "pghad_warnings", help: "Number of problems that have no effect yet but could prevent a failover; pghad why lists them.",
			read: func(v view, emit func(float64, ...string)) { emit(float64(len(v.Warnings))) },
		},
		{
			name: "pghad_disk_full", help: "1 if PostgreSQL is out of disk space, or if a witness has no room for more WAL.",
			read: func(v view, emit func(float64, ...string)) { emit(number(v.Server.DiskFull != "")) },
		},
		{
			name: "pghad_witness", help: "1 if this node is a witness.",
			read: func(v view, emit func(float64, ...string)) { emit(number(v.Witness)) },
		},
		{
			name: "pghad_witness_wal_bytes", help: "Bytes of WAL that this node keeps as a witness; 0 on other nodes.",
			read: readWitnessWAL,
		},
		{
			name: "pghad_zone_info", help: "Always 1; the zone label contains this node's zone, if it has one.", labels: []string{"zone"},
			read: func(v view, emit func(float64, ...string)) { emit(1, v.Settings.Zone) },
		},
		{
			name: "pghad_cannot_commit", help: "1 if this node is the primary and has been unable to commit for half of timing.ttl.",
			read: func(v view, tell func(float64, ...string)) { tell(number(v.CannotCommit != "")) },
		},
		{
			name: "pghad_writes_refused", help: "1 if this node is the primary and refuses writes because it has reached a wraparound limit.",
			read: func(v view, emit func(float64, ...string)) { emit(number(v.Server.WritesRefused != "")) },
		},
		primaryOnly("pghad_xid_age", "Age of the oldest unfrozen transaction ID; writes fail at about 2.1 billion.", func(v view, _ quorum.Config) int {
			return v.Server.XIDAge
		}),
		primaryOnly("pghad_multixact_age", "Age of the oldest multixact ID; shared row locks fail at about 2.1 billion.", func(v view, _ quorum.Config) int {
			return v.Server.MultiXactAge
		}),
		{
			name: "pghad_replay_behind", help: "1 if this replica's replay is stuck or far behind the WAL that it has received, and is not deliberately delayed.",
			read: readReplayBehind,
		},
		{
			name: "pghad_replay_delayed", help: "1 if this replica's replay is waiting as configured, for recovery_min_apply_delay or for a query.",
			read: func(v view, emit func(float64, ...string)) { emit(number(v.Server.Delayed() || v.Server.Conflicts())) },
		},
		{
			name: "pghad_source_streaming", help: "1 if this standby leader is streaming from the source cluster.",
			read: readSourceStreaming,
		},
		{
			name: "pghad_source_lag_bytes", help: "Bytes of the source cluster's WAL that this standby leader has not received.",
			read: readSourceLag,
		},
		{
			name: "pghad_write_lease_remaining_seconds", help: "Time until this node's write lease expires unless it is renewed; 0 on a replica, +Inf if unlimited (as in maintenance mode).",
			read: readLease,
		},
		{
			name: "pghad_canceled_commits_protected", help: "1 if the running server keeps a canceled commit waiting until it is replicated.",
			read: readProtection,
		},
		primaryOnly("pghad_quorum_nodes", "Number of nodes in the quorum, including the primary.", func(_ view, recorded quorum.Config) int {
			return len(recorded.D())
		}),
		primaryOnly("pghad_quorum_acks_required", "Number of standby acknowledgments that each commit waits for.", func(_ view, recorded quorum.Config) int {
			return recorded.K
		}),
		primaryOnly("pghad_quorum_acks_available", "Number of quorum members that are streaming and can acknowledge commits.", available),
		primaryOnly("pghad_quorum_acks_missing", "Number of required acknowledgments that no standby can provide; commits are blocked while this is above 0.", func(v view, recorded quorum.Config) int {
			return max(0, recorded.K-available(v, recorded))
		}),
		{
			name: "pghad_member_flush_lag_bytes", help: "Bytes of the primary's WAL that a replica has not flushed.", labels: []string{"member"},
			read: readLag(func(p progress) pg.LSN { return p.flushed }),
		},
		{
			name: "pghad_member_replay_lag_bytes", help: "Bytes of the primary's WAL that a replica has not replayed.", labels: []string{"member"},
			read: readLag(func(p progress) pg.LSN { return p.replayed }),
		},
		{
			name: "pghad_slot_retained_wal_bytes", help: "Bytes of WAL retained by a physical replication slot on this node.", labels: []string{"slot"},
			read: readSlots,
		},
		{
			name: "pghad_logical_slot_survives_failover", help: "1 if the consumer of a logical replication slot could continue after a failover; otherwise the risk label gives the reason.",
			labels: []string{"slot", "database", "risk"}, read: readLogicalSlots,
		},
		{
			name: "pghad_last_change_timestamp_seconds", help: "Time of the last change of primary for each cause, in seconds since the Unix epoch.", labels: []string{"cause"},
			read: readHistory,
		},
	}
}

func readLease(v view, emit func(float64, ...string)) {
	left := v.WritableUntil.Sub(v.now)
	switch {
	case v.WritableUntil.IsZero():
		emit(0)
	case left > noLimit:
		emit(math.Inf(1))
	default:
		emit(max(0, left.Seconds()))
	}
}

func readProtection(v view, emit func(float64, ...string)) {
	switch {
	case v.Server.ProtectsCommits:
		emit(1)
	case v.Server.Health == pg.HealthAlive && !v.Witness:
		emit(0)
	}
}

func readReplayBehind(v view, emit func(float64, ...string)) {
	var own stored.Member
	if v.Records != nil {
		own, _ = v.Records.Member(v.Name)
	}
	emit(number(own.ReplayBehind))
}

// source returns the standby leader's report on the source cluster, which is zero until the node has
// published one. It returns false on every other node.
func (v view) source() (_ record.Source, leads bool) {
	if v.Records == nil || v.Records.StandbyLeader.Holder != v.Name {
		return record.Source{}, false
	}
	if status := v.Records.Status.Value; status.Leader == v.Name && status.Source != nil {
		return *status.Source, true
	}
	return record.Source{}, true
}

func readSourceStreaming(v view, emit func(float64, ...string)) {
	if source, leads := v.source(); leads {
		emit(number(source.Streams))
	}
}

func readSourceLag(v view, emit func(float64, ...string)) {
	if source, _ := v.source(); source.Address != "" { // Otherwise the source's position is unknown.
		emit(float64(source.Lag))
	}
}

func readWitnessWAL(v view, emit func(float64, ...string)) {
	if oldest := v.Server.OldestWAL; v.Witness && oldest > 0 {
		emit(float64(max(v.Server.Held().LSN, oldest) - oldest))
	} else {
		emit(0)
	}
}

// available returns the number of quorum members that are streaming.
func available(v view, recorded quorum.Config) int {
	streaming := 0
	for _, m := range recorded.Members {
		if quorum.Streams(pg.SyncView{Senders: v.Server.Senders}, m) {
			streaming++
		}
	}
	return streaming
}

// progress holds a replica's WAL positions.
type progress struct{ flushed, replayed pg.LSN }

// readLag emits the lag of each replica whose position is known. Positions come from
// pg_stat_replication for replicas that stream from the primary, and from their published records
// for all others.
func readLag(of func(progress) pg.LSN) func(view, func(float64, ...string)) {
	return func(v view, emit func(float64, ...string)) {
		if !v.isPrimary() || v.Records == nil {
			return
		}
		for _, h := range v.Records.Members {
			at := progress{flushed: max(h.Value.Received, h.Value.Replayed), replayed: h.Value.Replayed}
			own := quorum.Member{Node: h.Name, Incarnation: h.Value.Incarnation}.String()
			for _, s := range v.Server.Senders {
				if s.Name == own && s.Flush > 0 {
					at = progress{flushed: s.Flush, replayed: s.Replay}
				}
			}
			if h.Value.Witness { // it has nothing to replay
				at.replayed = at.flushed
			}
			if has := of(at); h.Name != v.Name && has > 0 {
				emit(float64(max(v.Server.Flushed, has)-has), h.Name)
			}
		}
	}
}

func readSlots(v view, emit func(float64, ...string)) {
	end := v.Server.Held().LSN
	for slot, from := range v.Server.SlotsFrom {
		if from == 0 { // the slot retains no WAL
			from = end
		}
		emit(float64(max(end, from)-from), slot)
	}
}

func readLogicalSlots(v view, emit func(float64, ...string)) {
	if !v.isPrimary() || v.Records == nil {
		return
	}
	for _, slot := range clusterstate.LogicalSlots(*v.Records) {
		emit(number(slot.Survives), slot.Name, slot.Database, slot.Risk)
	}
}

// readHistory emits the start time of the most recent term for each cause.
func readHistory(v view, emit func(float64, ...string)) {
	if v.Records == nil {
		return
	}
	last := map[stored.Cause]time.Time{}
	history := v.Records.History.Value
	for i, term := range history {
		cause := term.Cause
		if cause == stored.CauseFailover && awaitsFirstPrimary(history[:i]) {
			cause = stored.CausePromoted
		}
		if at, err := time.Parse(time.RFC3339, term.At); err == nil && cause != "" {
			last[cause] = at
		}
	}
	for cause, at := range last {
		emit(epoch(at), string(cause))
	}
}

// awaitsFirstPrimary reports whether a history ends with the promotion of a standby cluster. The election
// that follows is recorded as a failover, although no primary has failed.
func awaitsFirstPrimary(history stored.History) bool {
	served := history[:len(history)-len(history.Unpromoted())]
	return len(served) > 0 && served[len(served)-1].Cause == stored.CausePromoted
}
