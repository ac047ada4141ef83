package pg

// Fitness is the result of Controller.CheckFitness.
type Fitness struct {
	// ConfigProblem describes why the server could not reload, restart or admit clients, or is "".
	ConfigProblem string
	// LoadProblem describes a library that new sessions cannot load because the server's binaries were
	// replaced while it runs, or is "".
	LoadProblem string
	// RestartHelps is true if a restart is known to end LoadProblem: the files have stopped changing,
	// and the new binaries start and load the library.
	RestartHelps bool
	// Unopened has the error of each database whose most recent test failed.
	Unopened map[string]string
	// Miscollated lists the databases whose indexes were built with another version of their collation
	// than this host has.
	Miscollated []string
	// WeakCommits lists the roles and databases for which ALTER ROLE or ALTER DATABASE has set
	// synchronous_commit so low that a failover can lose commits, such as "role batch in database shop".
	WeakCommits []string
	// TLS is true if the server offers TLS to clients.
	TLS bool
	// Parameters has a short hash of each value in the user's configuration files that should be equal
	// on all servers, by name. The hash is "" if the controller overrides the value.
	Parameters map[string]string
}
