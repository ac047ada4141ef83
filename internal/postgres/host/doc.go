// Package host performs file system operations for a server. It writes files in a crash-safe
// way and with the server's operating system user as their owner, and calls a hook before and after
// each side effect.
package host
