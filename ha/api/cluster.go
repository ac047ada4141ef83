package api

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/ha/quorum"
	"github.com/pghad/pghad/ha/record"
	"github.com/pghad/pghad/internal/clusterstate"
	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/pg"
)

// ClusterReporter provides the cluster records that a node has read. NodeCluster adapts an *ha.Node
// to it.
type ClusterReporter interface {
	// Cluster returns the cluster name, the most recently read records, and the time of that read.
	// The records are nil before the first read. Cluster must not wait for the store.
	Cluster() (name string, records *ha.Records, read time.Time)
}

// NodeCluster returns a ClusterReporter for an *ha.Node, or for a wrapper that forwards its Status.
func NodeCluster(node interface{ Status() ha.NodeStatus }) ClusterReporter { return nodeHealth{node} }

// Cluster implements ClusterReporter.
func (n nodeHealth) Cluster() (name string, records *stored.Cluster, read time.Time) {
	status := n.node.Status()
	return status.Cluster, status.Records, status.ReadAt
}

// clusterBody is the response to /cluster, in Patroni's format.
type clusterBody struct {
	Members    []clusterMember      `json:"members"`
	Scope      string               `json:"scope"`
	Pause      bool                 `json:"pause,omitempty"`
	Switchover *scheduledSwitchover `json:"scheduled_switchover,omitempty"`
	StoreSeen  int64                `json:"dcs_last_seen"`
	// The remaining fields are pghad extensions.
	Verdict clusterstate.Verdict `json:"verdict"`
	Absent  []absentMember       `json:"absent,omitempty"`
}

// omitMessages removes the fields that can quote PostgreSQL, the store or a user's command.
func (b *clusterBody) omitMessages() {
	b.Verdict = clusterstate.Verdict{Code: b.Verdict.Code, Text: b.Verdict.Text, Since: b.Verdict.Since, Details: []string{}}
	for i := range b.Absent {
		b.Absent[i].Why = "offline"
	}
}

// absentMember describes a node that is not publishing its status and has not been removed.
type absentMember struct {
	Name     string    `json:"name"`
	LastSeen time.Time `json:"last_seen,omitzero"`
	Why      string    `json:"why"`
	HeldWAL  uint64    `json:"held_wal_bytes,omitempty"`
	SlotLost time.Time `json:"slot_lost,omitzero"`
}

type scheduledSwitchover struct {
	At   time.Time `json:"at"`
	From string    `json:"from,omitempty"`
	To   string    `json:"to,omitempty"`
}

type clusterMember struct {
	Name           string         `json:"name"`
	Role           string         `json:"role"`
	State          string         `json:"state"`
	APIURL         string         `json:"api_url,omitempty"`
	Host           string         `json:"host,omitempty"`
	Port           int            `json:"port,omitempty"`
	Timeline       pg.Timeline    `json:"timeline,omitempty"`
	PendingRestart bool           `json:"pending_restart,omitempty"`
	Tags           map[string]any `json:"tags,omitempty"`

	ScheduledRestart *record.ScheduledRestart `json:"scheduled_restart,omitempty"`
	Zone             string                   `json:"zone,omitempty"` // a pghad extension
	*positions
}

// positions holds a standby's WAL positions and its lag behind the leader in bytes.
type positions struct {
	LSN        any `json:"lsn"`
	Lag        any `json:"lag"`
	ReceiveLSN any `json:"receive_lsn"`
	ReceiveLag any `json:"receive_lag"`
	ReplayLSN  any `json:"replay_lsn"`
	ReplayLag  any `json:"replay_lag"`
}

// clusterOf builds the response to /cluster.
func (h *Handler) clusterOf(ctx context.Context, name string, records *stored.Cluster, read time.Time) clusterBody {
	body := clusterBody{
		Members: []clusterMember{}, Scope: name, Pause: records.Maintenance.On(), StoreSeen: read.Unix(),
		Verdict: h.verdict(ctx, records, read),
	}
	for _, a := range clusterstate.Absent(*records) {
		body.Absent = append(body.Absent, absentMember{
			Name:     a.Node,
			LastSeen: a.Seen,
			Why:      a.String(),
			HeldWAL:  a.HeldWAL,
			SlotLost: a.SlotLost,
		})
	}
	if s := records.Switchover.Value; records.SwitchoverState.Value == record.SwitchoverScheduled && !s.Due.IsZero() {
		body.Switchover = &scheduledSwitchover{At: s.Due, From: s.Hostname, To: s.Destination}
	}
	leader := records.Status.Value.Flushed
	leaderName := records.Leader.Holder
	if records.Follows() {
		leaderName = records.StandbyLeader.Holder
	}
	for _, host := range records.Members {
		m := host.Value
		member := clusterMember{
			Name:             host.Name,
			Role:             roleIn(records, host),
			State:            m.State,
			APIURL:           m.APIURL,
			Timeline:         m.Timeline,
			Zone:             m.Zone,
			ScheduledRestart: m.ScheduledRestart,
			PendingRestart:   len(m.Pending) > 0,
			Tags:             tagsOf(m.Tags, m.NoFailover, m.NoSync, m.Priority),
		}
		if host, port, err := m.Address(); err == nil && !m.Witness { // clients take every address for a database
			member.Host = host
			member.Port = port
		}
		if host.Name == leaderName && body.Verdict.Code == clusterstate.Unreachable {
			member.State = "unreachable"
		}
		if host.Name != leaderName {
			p := positions{}
			p.LSN, p.Lag = positionAndLag(leader, max(m.Received, m.Replayed))
			p.ReceiveLSN, p.ReceiveLag = positionAndLag(leader, m.Received)
			p.ReplayLSN, p.ReplayLag = positionAndLag(leader, m.Replayed)
			member.positions = &p
		}
		body.Members = append(body.Members, member)
	}
	return body
}

func roleIn(records *stored.Cluster, h stored.Host) string {
	recorded := records.Quorum.Value.Config
	waited := recorded.K > 0 && recorded.InD(quorum.Member{Node: h.Name, Incarnation: h.Value.Incarnation})
	switch {
	case h.Value.Witness:
		return roleWitness
	case h.Name == records.Leader.Holder:
		return "leader"
	case records.Follows() && h.Name == records.StandbyLeader.Holder:
		return "standby_leader"
	case waited && recorded.Mode == quorum.ModeSync:
		return "sync_standby"
	case waited && recorded.Mode == quorum.ModeQuorum:
		return "quorum_standby"
	default:
		return "replica"
	}
}

// positionAndLag returns a WAL position and its lag behind the leader in bytes. A value that has
// not been reported is "unknown".
func positionAndLag(leader, at pg.LSN) (position, lag any) {
	switch {
	case at == 0:
		return "unknown", "unknown"
	case leader == 0:
		return at, "unknown"
	default:
		return at, uint64(max(leader, at) - at)
	}
}

// historyOf lists the timeline switches in Patroni's format: the timeline that ended, the switch
// LSN, the reason, the time and the new primary. If the switch may have lost commits, a sixth
// element describes the loss. It includes losses of preceding terms that have no entry of their
// own, such as a term whose winner was never promoted.
func historyOf(history stored.History) [][]any {
	ends := [][]any{}
	var losses []*record.Loss
	for _, term := range history {
		if term.Loss != nil {
			losses = append(losses, term.Loss)
		}
		if term.Parent == 0 || term.SwitchAt == 0 {
			continue
		}
		end := []any{term.Parent, uint64(term.SwitchAt), cmp.Or(string(term.Cause), "unknown"), term.At, term.Primary}
		if len(losses) > 0 {
			end = append(end, map[string]any{"possible_loss": losses})
		}
		ends = append(ends, end)
		losses = nil
	}
	return ends
}

// noRecordsYet is the error message for a node that has not read the store yet.
const noRecordsYet = "the cluster records have not been read yet; retry when the store is available"

// cluster returns a handler that passes the most recently read records to the body function and
// sends the result as the response.
func (h *Handler) cluster(body func(r *http.Request, name string, records *stored.Cluster, read time.Time) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		name, records, read := h.cfg.Cluster.Cluster()
		if records == nil {
			fail(w, http.StatusServiceUnavailable, noRecordsYet)
			return
		}
		answer, err := body(r, name, records, read)
		if err != nil {
			fail(w, http.StatusServiceUnavailable, err.Error())
			return
		}
		reply(w, http.StatusOK, answer)
	}
}

// readConfig is the body function of GET /config.
func readConfig(_ *http.Request, _ string, records *stored.Cluster, _ time.Time) (any, error) {
	return configWith(records.Config.Value, records.Maintenance.On()), records.ConfigErr
}

// stateRoutes returns the Patroni-compatible endpoints that describe the node and its cluster. They may
// be open to anyone, so they show only names, addresses, states and figures without a login.
func (h *Handler) stateRoutes() map[string]http.HandlerFunc {
	routes := map[string]http.HandlerFunc{}
	if h.cfg.Health != nil {
		routes["/patroni"] = func(w http.ResponseWriter, _ *http.Request) {
			health := h.cfg.Health.Health()
			reply(w, http.StatusOK, health.body(health.evaluate(h.cfg.Clock.Now(), limits{})))
		}
	}
	if h.cfg.Metrics != nil {
		routes["/metrics"] = h.cfg.Metrics.ServeHTTP
	}
	if h.cfg.Cluster != nil {
		routes["/cluster"] = h.cluster(func(r *http.Request, name string, records *stored.Cluster, read time.Time) (any, error) {
			body := h.clusterOf(r.Context(), name, records, read)
			if h.admit(r, accessProtected) != nil {
				body.omitMessages()
			}
			return body, nil
		})
		routes["/history"] = h.cluster(func(_ *http.Request, _ string, records *stored.Cluster, _ time.Time) (any, error) {
			return historyOf(records.AllTerms()), nil
		})
		routes["/failsafe"] = h.cluster(func(_ *http.Request, _ string, records *stored.Cluster, _ time.Time) (any, error) {
			return failsafeOf(records), nil
		})
	}
	return routes
}
