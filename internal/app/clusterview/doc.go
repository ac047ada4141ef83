// Package clusterview inspects a cluster, and presents the result for the command line, the web UI
// and the demo. Inspect adds the state of the store and of the local disks to the records.
//
// Build is a pure function. It shows what the records contain and marks missing information as
// unknown instead of guessing. Each node reports its own records, sampled at different times, so a
// View is meant for people and for tests that wait for a state. Do not base decisions on it.
package clusterview
