package testbed

import (
	"bytes"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// delegatedVariable names the environment variable that holds the name of the test that a process
// runs for its parent.
const delegatedVariable = "TESTBED_DELEGATED"

// Delegate runs the calling test in another process, in parallel with other tests. That process has
// its own environment and, if TestMain calls Isolate, its own network, so the test may use fixed
// addresses. Delegate reports whether the test has run there, in which case the caller must return.
func Delegate(t *testing.T) bool {
	t.Helper()
	if os.Getenv(delegatedVariable) == t.Name() {
		return false
	}
	t.Parallel()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	args := slices.Concat(os.Args[1:], []string{"-test.run=" + pattern, "-test.v=true", "-test.count=1", "-test.testlogfile="})
	cmd := exec.CommandContext(t.Context(), program, args...) //nolint:gosec // this program
	// Without isolatedVariable, Isolate creates new namespaces instead of sharing those of this process.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, isolatedVariable+"=") })
	cmd.Env = append(cmd.Env, delegatedVariable+"="+t.Name())
	output, err := cmd.CombinedOutput()
	t.Logf("%s", output)
	hasVerdict := func(verdict string) bool {
		return bytes.Contains(output, []byte("--- "+verdict+": "+t.Name()+" ("))
	}
	switch {
	case err != nil:
		t.Fatalf("the test failed in its process: %v", err)
	case hasVerdict("SKIP"):
		t.SkipNow()
	case !hasVerdict("PASS"):
		t.Fatal("the test did not run in its process")
	}
	return true
}
