// Package inspect builds the results of pghad list and pghad why, for the commands, the REST API and
// package ha/admin. It links no store client or database driver, and needs no configuration file.
//
// View and Explain are pure functions. They show what the records contain and mark missing
// information as unknown instead of guessing. Each node reports its own records, sampled at different
// times, so the results are meant for people and for tests that wait for a state. Do not base
// decisions on them.
package inspect
