// Package dcstest is the conformance suite for implementations of dcs.Store, including third-party
// ones.
//
//	func TestConformance(t *testing.T) {
//		dcstest.Run(t, dcstest.Harness[*cluster]{
//			New:    func(t *testing.T) *cluster { ... },
//			Traits: dcstest.Traits{MinTTL: time.Second, Linger: 5 * time.Second},
//		})
//	}
//
// Each case tests one clause of the contract in package dcs. A failing case explains the
// consequence for users in one sentence. The suite avoids false alarms but can miss a defect, so
// run it repeatedly and with -race.
//
// # Traits and capabilities
//
// Traits declares the legitimate differences between backends. Cases that inject faults need a
// Cluster that implements the corresponding optional interface: Partitioner, ReplyDropper, Gateway,
// Pauser, LeaderKiller, FollowerKiller, SessionExpirer or Compacter. Cases whose interface is
// missing are omitted and listed at the end of the test log.
//
// Cases that pause, kill or compact run one at a time and restore the backend afterwards, so one
// backend can serve the whole suite. All other cases run concurrently, subject to -parallel, with
// their own clients and keys. The backend may also contain unrelated keys.
//
// If Harness.Lock is set, the suite also runs a lock implementation, such as lock.Locker, under
// each of these faults, and checks that there are never two holders at the same instant of real
// time.
//
// A backend without a network can inject faults by wrapping each client with [Faulty] and a [Link].
package dcstest
