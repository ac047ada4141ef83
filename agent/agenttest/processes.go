package agenttest

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/pghad/pghad/agent"
	"github.com/pghad/pghad/internal/reaper"
	"github.com/pghad/pghad/internal/test/testbed"
)

// program is the name under which the test's executable is an agent or the sweeper.
const program = "pghad-agenttest"

func init() { //nolint:gochecknoinits // Otherwise every user would need a TestMain.
	switch {
	case filepath.Base(os.Args[0]) != program:
	case len(os.Args) == 3 && os.Args[1] == "sweep":
		_ = testbed.RunSweeper(context.Background(), os.Stdin, os.Args[2], 0) // Nobody is left to read an error.
		os.Exit(0)
	default:
		agent.Main(agent.Config{})
	}
}

// orphans reaps the processes of killed nodes while any cluster runs. PID 1 of a container may never do
// that, and PostgreSQL does not start while its predecessor exists.
var orphans struct {
	sync.Mutex
	reaper   *reaper.Reaper
	clusters int
}

func countClusters(change int) {
	orphans.Lock()
	defer orphans.Unlock()
	if orphans.clusters == 0 {
		orphans.reaper, _ = reaper.Start(reaper.Config{}) // An old kernel leaves the task to PID 1.
	}
	if orphans.clusters += change; orphans.clusters == 0 && orphans.reaper != nil {
		orphans.reaper.Stop()
	}
}

// prepareProcesses returns the agents' executable, and makes sure that no process in dir outlives the test.
func prepareProcesses(tb testing.TB, dir string) string {
	tb.Helper()
	countClusters(1)
	tb.Cleanup(func() { countClusters(-1) })
	binary := filepath.Join(dir, program)
	self, err := os.Executable()
	// Under root, the user postgres cannot reach the original. Another process makes the copy, because a
	// concurrent fork would keep it open for writing.
	if err == nil && os.Link(self, binary) != nil {
		err = exec.Command("cp", self, binary).Run() //nolint:gosec // our own executable
	}
	if err != nil {
		tb.Fatalf("agenttest: could not copy the test's executable to %s: %v", dir, err)
	}
	sweeper, err := testbed.StartSweeper(binary, "sweep", dir)
	if err != nil {
		tb.Fatalf("agenttest: %v", err)
	}
	tb.Cleanup(func() { _ = sweeper.Stop() }) // It would exit with the test.
	return binary
}
