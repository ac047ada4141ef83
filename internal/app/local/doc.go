// Package local has what the daemon and the commands that replace data both need to know about the
// node of this host: its state, its view of the store, and its service manager.
package local
