package client

import "strings"

// QuoteConninfo quotes a value for use in a libpq connection string.
func QuoteConninfo(value string) string {
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value) + "'"
}

// QuoteIdentifier quotes a name for use in SQL, pg_hba.conf or pg_ident.conf.
func QuoteIdentifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// QuoteLiteral quotes an SQL string literal. The result is valid regardless of
// standard_conforming_strings.
func QuoteLiteral(value string) string {
	return ` E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(value) + `'`
}
