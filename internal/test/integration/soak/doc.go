// Package soak runs a cluster from pghad init for a long time, and looks for lost rows, failovers
// without a cause, and leaks. Run it with "make prove PART=soak", and add TIME=2h for a longer run.
package soak
