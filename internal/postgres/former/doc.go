// Package former retains a server's previous data directories after they have been replaced, until
// an operator deletes them. Each move is recorded in a state file before it starts, so that
// repeating the same call after a crash resumes it.
package former
