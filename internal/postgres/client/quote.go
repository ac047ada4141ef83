package client

import "strings"

// QuoteLiteral quotes an SQL string literal. The result is valid regardless of
// standard_conforming_strings.
func QuoteLiteral(value string) string {
	return ` E'` + strings.NewReplacer(`\`, `\\`, `'`, `''`).Replace(value) + `'`
}
