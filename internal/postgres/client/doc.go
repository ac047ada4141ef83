// Package client implements the controller's connections to PostgreSQL servers. These connections
// never send a cancel request and use their own session settings.
package client
