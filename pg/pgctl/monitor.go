package pgctl

import (
	"github.com/pghad/pghad/internal/pgquote"
)

// monitorFunctions are the functions that Status calls in addition to those that pg_monitor allows.
var monitorFunctions = []string{
	"pg_control_system()",
	"pg_control_checkpoint()",
}

// MonitoringRole returns the statements that create a read-only monitoring role. The role can read
// everything that Status needs and, as a member of pg_monitor, everything that metrics exporters
// query. It is not a superuser, cannot read tables, and has no password. To connect as it, set a
// password or add a peer or certificate rule to HBA.
//
// If Config.MonitorUser is set, Init and Adopt create this role and Status uses it.
func MonitoringRole(name string) []string {
	role := pgquote.Identifier(name)
	statements := []string{
		createMissing(name),
		"ALTER ROLE " + role + " LOGIN",
		"GRANT pg_monitor TO " + role,
	}
	for _, function := range monitorFunctions {
		statements = append(statements, "GRANT EXECUTE ON FUNCTION pg_catalog."+function+" TO "+role)
	}
	return statements
}
