package api

import (
	"time"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// PatroniVersion is the Patroni version that the responses are compatible with.
const PatroniVersion = stored.PatroniVersion

// roleWitness is the role of a witness. Patroni has no such role, so its clients ignore the node.
const roleWitness = "witness"

// Summary describes a node in Patroni's terms.
type Summary struct {
	State string // PostgreSQL's state: running, starting, stopped, crashed, creating replica, etc.
	Role  string // primary, standby_leader, replica, witness, or demoted (a primary that must not accept writes)
	// Streaming is true for a standby that is streaming.
	Streaming bool
	// SyncStandby and QuorumStandby are true if commits wait for this replica in sync mode or
	// quorum mode, respectively.
	SyncStandby, QuorumStandby bool
}

// Summary returns the state of the node at the given time, as shown by GET /patroni.
func (h Health) Summary(now time.Time) Summary { return h.summary(h.evaluate(now, limits{})) }

func (h Health) summary(a checkResults) Summary {
	s := Summary{
		State: h.state(), Role: "replica", Streaming: h.replicationState() != "", SyncStandby: a.sync, QuorumStandby: a.quorum,
	}
	switch {
	case h.witness:
		s.Role = roleWitness
	case a.primary:
		s.Role = "primary"
	case a.standby:
		s.Role = "standby_leader"
	case h.server.Role == pg.RolePrimary:
		s.Role = "demoted" // it has lost the write lease or is about to acquire it
	}
	return s
}

// statusBody is the response body of a health check, in Patroni's format.
type statusBody struct {
	State            string         `json:"state"`
	PostmasterStart  string         `json:"postmaster_start_time,omitempty"`
	Role             string         `json:"role"`
	ServerVersion    int            `json:"server_version,omitempty"`
	Xlog             any            `json:"xlog,omitempty"`
	Timeline         pg.Timeline    `json:"timeline,omitempty"`
	ReplicationState string         `json:"replication_state,omitempty"`
	SyncStandby      bool           `json:"sync_standby,omitempty"`
	QuorumStandby    bool           `json:"quorum_standby,omitempty"`
	Replication      []replication  `json:"replication,omitempty"`
	Pause            bool           `json:"pause,omitempty"`
	Unlocked         bool           `json:"cluster_unlocked,omitempty"`
	StoreSeen        int64          `json:"dcs_last_seen,omitempty"`
	Tags             map[string]any `json:"tags,omitempty"`
	SystemID         string         `json:"database_system_identifier,omitempty"`
	PendingRestart   bool           `json:"pending_restart,omitempty"`
	Patroni          program        `json:"patroni"`
	Pghad            program        `json:"pghad"`
}

type program struct {
	Version string `json:"version"`
	Scope   string `json:"scope,omitempty"`
	Name    string `json:"name,omitempty"`
}

type primaryXlog struct {
	Location uint64 `json:"location"`
}

type standbyXlog struct {
	Received uint64  `json:"received_location"`
	Replayed uint64  `json:"replayed_location"`
	At       *string `json:"replayed_timestamp"` // not available in pghad
	Paused   bool    `json:"paused"`
}

type replication struct {
	Name     string `json:"application_name"`
	State    string `json:"state"`
	Sync     string `json:"sync_state"`
	Priority int    `json:"sync_priority"`
}

// body builds the response body of a health check from its results.
func (h Health) body(a checkResults) statusBody {
	s := h.server
	summary := h.summary(a)
	answer := statusBody{
		State:            summary.State,
		Role:             summary.Role,
		ServerVersion:    s.Version,
		Timeline:         s.Timeline,
		ReplicationState: h.replicationState(),
		SyncStandby:      summary.SyncStandby,
		QuorumStandby:    summary.QuorumStandby,
		Pause:            h.maintenance,
		Unlocked:         h.Leader == "",
		Tags:             h.tags,
		SystemID:         s.SystemID,
		PendingRestart:   len(s.Pending) > 0,
		Patroni:          program{Version: PatroniVersion, Scope: h.cluster, Name: h.name},
		Pghad:            program{Version: h.version},
	}
	if !s.StartedAt.IsZero() {
		answer.PostmasterStart = s.StartedAt.Format("2006-01-02 15:04:05.000000-07:00")
	}
	if !h.seenStore.IsZero() {
		answer.StoreSeen = h.seenStore.Unix()
	}
	switch s.Role {
	case pg.RolePrimary:
		answer.Xlog = primaryXlog{uint64(s.Flushed)}
	case pg.RoleStandby:
		answer.Xlog = standbyXlog{Received: uint64(s.Received), Replayed: uint64(s.Replayed), Paused: s.ReplayPaused}
	case pg.RoleUnknown:
	}
	for _, sender := range s.Senders {
		answer.Replication = append(answer.Replication, replication{sender.Name, sender.State, sender.Sync, sender.Priority})
	}
	return answer
}

// state returns the server's state in Patroni's terms.
func (h Health) state() string {
	switch s := h.server; {
	case s.Health == pg.HealthAlive:
		return "running"
	case h.copying:
		return "creating replica"
	case s.Process == pg.ProcessRunning || s.Process == "":
		return "unknown"
	default:
		return string(s.Process)
	}
}
