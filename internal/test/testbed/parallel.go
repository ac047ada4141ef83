package testbed

import (
	"flag"
	"strconv"
)

// SetParallelism changes the default of the -parallel flag, which is the number of CPUs. Call it
// from TestMain in a package whose tests mostly wait for servers.
func SetParallelism(tests int) {
	if err := flag.Set("test.parallel", strconv.Itoa(tests)); err != nil {
		panic(err)
	}
}
