// Package quorum decides how to change synchronous replication safely. [Next] takes the recorded
// quorum, the primary's current setting and the state of its walsenders, and returns the next step.
// The package uses no clock, store, SQL, goroutines or randomness; ha.QuorumTracker executes
// the steps.
//
// # Invariant
//
// Let D be the recorded members and the primary, k the recorded number of acknowledgments, and w =
// k + 1. Every setting that any walsender is still using waits for K of some names V, and at all
// times
//
//	1 + max(0, K - |V \ D|) >= w
//
// Every acknowledged commit therefore has w copies in D, and any |D| - w + 1 nodes of D include one
// of them. [Safe] checks this inequality.
//
// # Order of changes
//
// A change that weakens the record's claim (adding a member or lowering k) is recorded first and
// then applied to the setting. A change that strengthens it (removing a member or raising k) is
// applied to the setting first. It is recorded only after it is proven that every walsender uses
// the new setting, and that k members of the new set have flushed all earlier commits (the
// barrier). The members and k never change in the same step.
//
// PostgreSQL does not show which K a walsender is using, so ANY 1 and ANY 2 look the same. It does
// show each walsender's priority, which comes from that walsender's own copy of the setting. The
// proof therefore uses a setting that changes the priority of every listed walsender: FIRST K with
// leading dummy names (see [Probe]), or plain ANY if the walsenders had no priority before.
//
// # Crashes
//
// The caller's [Progress] may be lost between any two steps. Next then continues from the record
// and the setting, and repeats any proof that it needs.
//
// # Requirements for the caller
//
// Before every step, read the record and the server again and call Next. Perform that one step, and
// keep the Progress that View.After returns, or that Progress.Read returns after a ReadBarrier.
// Make every write of the record conditional, so that a former writer cannot succeed. Do not act on
// a read of the record while a write with an unknown outcome may still be applied. Change the
// setting only on the recorded primary, and discard the Progress when that server restarts.
package quorum
