// Package sim tests programs built on package dcs by deterministic simulation. Typical programs are
// singleton jobs, schedulers and shard owners, with or without PostgreSQL.
//
//	func TestInvoices(t *testing.T) {
//		sim.Check(t, sim.Simulation{
//			Program: func(ctx context.Context, env *sim.Env) error {
//				// Run the program with env.Store, env.Clock and env.Wall.
//				// Report its effects with env.Record.
//			},
//			Always: func(r *sim.Run) error {
//				// Return an error if r.Effects violates an invariant.
//			},
//		})
//	}
//
// [Check] runs the production code on a few simulated nodes with a simulated store, and injects
// faults: crashes, pauses, network partitions, lost disks, store outages and writes with unknown
// outcomes. It repeats this for many seeds, each of which takes milliseconds. A [Simulation]
// defines the invariants. If one is violated, the test fails with a minimal [Plan] that reproduces
// the violation:
//
//	a sends invoices, and b has taken over
//	at 41.4s of seed 4, with 1 of 8 incidents:
//
//	    seed 4
//	    nodes 2
//	    length 42s
//	    network min=1ms max=1ms tail=1ms loss=0 stale=0
//
//	    at 31.9s pause-agent a for 9.5s
//
// See examples/invoices for the complete program and test.
//
// # Invariants
//
// The program reports its effects outside the store with [Env.Record]. Two checks inspect these
// effects and the store through a [Run]. Always is called after each event and checks safety.
// Eventually is called after all faults have ended and checks that the program has recovered.
//
// Each check returns an error that describes the violation, or one that wraps [ErrInconclusive] if
// it cannot decide. Inconclusive runs are counted, and the test fails if all runs are inconclusive.
//
// A check that has never failed proves little, so introduce a deliberate bug and verify that [Find]
// detects it.
//
// # Faults
//
// Each kind of fault is a [Trouble] constant. [Usual] returns the default set. Simulation.Trouble
// selects other kinds, and Simulation.Every sets their frequency.
//
// # Plans
//
// Save a Plan as a .plan file in the package's directory testdata/sim/NAME, where NAME is the name
// of the test. Check runs these plans first, much as go test runs a fuzz corpus. [Replay] runs a
// single plan. Plans can also be written by hand:
//
//	seed 1          # determines latencies
//	nodes 3         # a, b and c
//	length 1m       # all faults end after this time
//	network loss=0.01
//
//	at 20s pause-agent active for 15s
//	at 22s cut b dcs for 10s
//	from 40s on "after effect" any 1 kill-agent self for 2s
//
// The word active refers to the node that is working at that time, and dcs to the store. The last
// line uses a trigger point: the first program to record an effect after 40 s is killed immediately
// afterwards. The trigger points are "before effect", "after effect" and "after write", which is
// when the store has applied a write but the program has not received the reply.
//
// # Flags
//
//	go test -run TestInvoices -sim.seeds=10000            run more seeds
//	go test -run TestInvoices -sim.first=7 -sim.seeds=1   run one seed
//	go test -run TestInvoices -sim.plan=FILE -v           run one plan and print its transcript
//	go test -run TestInvoices -artifacts                  save a failure's plan and transcript
//
// FILE is relative to the package directory.
//
// # Rules for programs
//
// A seed always produces the same run if the program follows these rules:
//   - Get the store, clocks, random numbers and disk from its [Env], and use package time only for
//     durations. Create timeouts with Env.Clock.WithTimeout; every store call needs one, because
//     replies can be lost. Create a new timer or ticker instead of calling Reset.
//   - Communicate with other nodes only through the store and [Env.Send]. Do not share memory
//     between nodes or use the real network or disk.
//   - Stop goroutines when the context is done or calls fail, and never hold a mutex while waiting.
//   - Do not depend on map iteration order, or on a select with several ready channels.
//
// Check runs some seeds twice and reports a program that violates these rules. The process uses a
// single CPU during a simulation.
//
// To simulate whole PostgreSQL clusters, use package ha/hatest.
package sim
