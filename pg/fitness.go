package pg

import "context"

// FitnessChecker is an optional interface of a Controller that tests whether the running server could
// serve clients as the primary. Without it, every streaming replica counts toward a cluster's health.
type FitnessChecker interface {
	// CheckFitness tests the configuration and a few databases. Successive calls rotate through all
	// databases, and prefer the suspects and those that have failed. Other servers connect to this one
	// at host. An error means that the result is unknown.
	//
	// It may run concurrently with any other method, but not with itself.
	CheckFitness(ctx context.Context, host string, suspects []string) (Fitness, error)
}

// Fitness is the result of FitnessChecker.CheckFitness.
type Fitness struct {
	// ConfigProblem describes why the server could not reload, restart or admit clients, or is "".
	ConfigProblem string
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
