// Package local adds the daemon's own routes to the REST API.
package local
