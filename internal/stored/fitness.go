package stored

// Fitness is a node's evidence on whether its server could serve as the primary. It keeps its last
// findings while the server is stopped or the cluster has no leader.
type Fitness struct {
	// Recent is true if the node has completed its checks recently.
	Recent bool `json:"recent,omitempty"`
	// ConfigProblem describes why the server could not reload, restart or admit clients, or is "".
	ConfigProblem string `json:"config_problem,omitempty"`
	// LoadProblem is as in pg.Fitness.
	LoadProblem string `json:"load_problem,omitempty"`
	// DatabaseProblem describes a database that a replica repeatedly failed to open although the
	// primary can open it, or is "". On the primary, the roles are reversed.
	DatabaseProblem string `json:"database_problem,omitempty"`
	// CollationProblem describes a database whose queries can miss rows on this replica but not on the
	// primary, or is "".
	CollationProblem string `json:"collation_problem,omitempty"`
	// CollationsMatch is true if a check has found no database with a collation version mismatch.
	CollationsMatch bool `json:"collations_match,omitempty"`
	// WeakCommits is as in pg.Fitness, but may be truncated. Only the primary publishes it.
	WeakCommits []string `json:"weak_commits,omitempty"`
	// Unopened lists the databases whose last test failed. The other nodes test them next.
	Unopened []string `json:"unopened,omitempty"`
	// TLS is true if the server offers TLS to clients.
	TLS bool `json:"tls,omitempty"`
	// Parameters has a hash of each value in the user's PostgreSQL configuration files, by name. The
	// hash is "" if pghad overrides the value.
	Parameters map[string]string `json:"parameters,omitempty"`
}

// PendingBinaries is the entry of pg.Status.Pending and Member.Pending for a server whose program or
// libraries have been replaced on disk.
const PendingBinaries = "server_version"
