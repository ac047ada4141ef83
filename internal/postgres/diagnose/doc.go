// Package diagnose maps messages from PostgreSQL and its tools to a kind of error and a remedy for
// the operator.
package diagnose
