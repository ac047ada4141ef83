// Package conf reads and writes PostgreSQL's configuration files: pg_hba.conf, pg_ident.conf, and
// the managed settings file, which the user's postgresql.conf includes on its last line.
package conf
