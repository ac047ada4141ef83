// Package suite holds the tests of package pgxha that need PostgreSQL.
//
// They start their servers with package testbed, which imports the store clients. In the directory
// of package pgxha, they would add those clients to the go.sum of every application, because go mod
// tidy follows the imports of a dependency's tests.
package suite
