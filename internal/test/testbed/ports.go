package testbed

import "github.com/pghad/pghad/internal/test/ports"

// FreePorts returns n loopback ports that are not in use and that no other test has been given.
func FreePorts(n int) ([]int, error) { return ports.Free(n) }

// FreeAddress returns a loopback host:port with a port from FreePorts. Unlike a port that the
// kernel has chosen, it is not given to another test after its server has stopped.
func FreeAddress(tb TB) string {
	tb.Helper()
	address, err := ports.Address()
	if err != nil {
		tb.Fatal(err)
	}
	return address
}
