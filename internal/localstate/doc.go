// Package localstate stores a node's durable state, most importantly its promised term, in a file
// outside the data directory. The node's behavior after a restart depends on this state, so every
// change is saved before the node acts on it.
package localstate
