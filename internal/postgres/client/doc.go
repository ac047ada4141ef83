// Package client implements pghad's own connections to PostgreSQL servers. These connections never
// send a cancel request and use their own session settings.
package client
