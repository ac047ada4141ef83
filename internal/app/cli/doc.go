// Package cli implements the pghad command line. It reads the arguments, environment and
// configuration, calls the packages that do the work, and converts their results into text and an
// exit code. It has no global state, so tests can run it with their own arguments and buffers.
package cli
