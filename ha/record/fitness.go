package record

// Fitness is a node's evidence on whether its server could serve as the primary. It keeps its last
// findings while the server is stopped or the cluster has no leader.
type Fitness struct {
	// Recent is true if the node has completed its checks recently.
	Recent bool `json:"recent,omitempty"`
	// ConfigProblem describes why the server could not reload, restart or admit clients, or is "".
	ConfigProblem string `json:"config_problem,omitempty"`
	// DatabaseProblem describes a database that a replica repeatedly failed to open although the
	// primary can open it, or is "". On the primary, the roles are reversed.
	DatabaseProblem string `json:"database_problem,omitempty"`
	// Unopened lists the databases whose last test failed. The other nodes test them next.
	Unopened []string `json:"unopened,omitempty"`
	// TLS is true if the server offers TLS to clients.
	TLS bool `json:"tls,omitempty"`
	// Parameters has a hash of each value in the user's PostgreSQL configuration files, by name. The
	// hash is "" if pghad overrides the value.
	Parameters map[string]string `json:"parameters,omitempty"`
}
