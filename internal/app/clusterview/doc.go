// Package clusterview presents the records of a cluster for the command line and the demo.
//
// Build is a pure function. It shows what the records contain and marks missing information as
// unknown instead of guessing. Each node reports its own records, sampled at different times, so a
// View is meant for people and for tests that wait for a state. Do not base decisions on it.
package clusterview
