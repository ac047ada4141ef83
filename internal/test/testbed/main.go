package testbed

import (
	"fmt"
	"os"

	"github.com/pghad/pghad/internal/reaper"
)

// Tests is the argument of TestMain.
type Tests interface{ Run() (code int) }

// RunTests runs the tests of a package that kills nodes, and returns the exit code. It reaps the
// processes that those nodes leave behind.
func RunTests(m Tests) int {
	orphans, err := reaper.Start(reaper.Config{})
	if err != nil {
		fmt.Fprintf(os.Stderr, "%v: detection of killed nodes may be delayed\n", err)
	} else {
		defer orphans.Stop()
	}
	return m.Run()
}

// RunIsolated is like RunTests, but calls Isolate first.
func RunIsolated(m Tests) int {
	if err := Isolate(); err != nil {
		fmt.Fprintln(os.Stderr, err) // tests that need isolation skip or fail
	}
	return RunTests(m)
}
