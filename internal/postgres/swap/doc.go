// Package swap replaces the data directory with a copy. It records each step in a journal, so that
// the next controller can roll back or complete an interrupted replacement. Node-specific files,
// such as configuration and certificates, are preserved. Data that is about to be discarded can be
// retained in a separate directory.
package swap
