package watch

import "time"

// Path is the endpoint of the long poll on an agent's REST API. docs/rest.md describes it.
const Path = "/watch"

// KeepAlive is the interval at which an agent sends a newline while a poll is waiting.
const KeepAlive = time.Second

// State indicates whether a server accepts new transactions.
type State string

// The states of a server.
const (
	Open     State = "open"
	Draining State = "draining" // about to be stopped; open transactions may finish
	Closed   State = "closed"
)

// The roles of a node in a [Report].
const (
	RolePrimary = "primary"
	RoleReplica = "replica"
	RoleNone    = "none"
)

// Server describes a PostgreSQL server.
type Server struct {
	Node     string `json:"node"`
	Address  string `json:"address"`        // host:port
	Term     uint64 `json:"term,omitempty"` // only for the primary
	Timeline uint32 `json:"timeline"`
	State    State  `json:"state"`
}

// Report is an agent's response to a poll. The embedded Server describes the agent's own node.
type Report struct {
	Version string `json:"version"` // changes whenever another field does
	Cluster string `json:"cluster"`
	Server
	Role string `json:"role"`
	// Unconfirmed is set if the server is running as a primary in maintenance mode, but the agent cannot
	// confirm with the store that it is the cluster's primary. State is then Closed.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Primary is authoritative only in the primary's own report. Other nodes derive it from the
	// store. It is zero if the node knows of no leader.
	Primary Server   `json:"primary,omitzero"`
	Agents  []string `json:"agents"` // the URLs of the running agents
	Site    *Site    `json:"site,omitempty"`
}

// Site describes a cluster that is one of two sites, for clients and for the other site's agents.
type Site struct {
	Other       string   `json:"other"` // the name of the other site's cluster
	OtherAgents []string `json:"other_agents"`
	Standby     bool     `json:"standby"`
	Shipped     bool     `json:"shipped,omitempty"` // the other site confirmed all WAL at the last demotion
	Streams     bool     `json:"streams,omitempty"` // the standby site is receiving WAL
	// Incomplete is true if the standby site lacks a setting or a password that it needs as the primary site.
	Incomplete bool `json:"incomplete,omitempty"`
	// Since is when the cluster was created or last promoted. It is zero in a standby cluster.
	Since    time.Time `json:"since,omitzero"`
	Hosts    []string  `json:"hosts"` // of the running database servers
	Archives bool      `json:"archives"`
	// RevokedBefore holds, for each node, the issue time from which its certificates are valid.
	RevokedBefore map[string]time.Time `json:"revoked_before,omitempty"`
}

// IsOpenPrimary reports whether the report is from a primary that accepts clients.
func (r Report) IsOpenPrimary() bool { return r.Role == RolePrimary && r.State == Open }

// uninformed reports whether the agent has learned nothing yet, as when it has started without a store.
// Its state is then Closed, whatever the server does.
func (r Report) uninformed() bool {
	return r.Role == RoleNone && len(r.Agents) == 0 && r.Primary == Server{}
}
