// Package major upgrades a data directory to a new major version of PostgreSQL with pg_upgrade, and
// builds replicas of the upgraded data from their old files.
package major
