// Package testbed runs real servers for tests, benchmarks and the demo, on free loopback ports and
// in temporary directories.
//
// Each server is a type with Start, Stop, Kill and Restart methods that does not depend on package
// testing. Each also has a test helper that starts the server, stops it at cleanup, and reports a
// skip if the program is not installed.
//
// A Cluster is a set of pghad nodes on a Store of any kind. Cluster.AwaitHealthy waits until it is
// healthy. CheckHealthy defines that condition in terms of the cluster's records.
//
// A Net gives each server its own simulated host, whose links can be cut (Net.Cut) or delayed
// (Net.Slow). This requires root on Linux, and the process must call Isolate at startup:
//
//	func TestMain(m *testing.M) {
//		if err := testbed.Isolate(); err != nil {
//			fmt.Fprintln(os.Stderr, err) // tests that need isolation skip or fail
//		}
//		os.Exit(m.Run())
//	}
//
// Every process that this package starts is a child of the caller and is reaped. Where the
// operating system supports it, the child dies with the caller.
package testbed
