// Package pgquote quotes names and values for PostgreSQL.
package pgquote

import "strings"

// Conninfo quotes a value for use in a keyword/value connection string.
func Conninfo(value string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}

// Identifier quotes a name for use in SQL, pg_hba.conf or pg_ident.conf.
func Identifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
