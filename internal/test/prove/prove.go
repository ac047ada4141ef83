// Package prove assigns tests to tiers. `make check` runs the quick tests, `make test` adds real
// servers and a fixed sample of the simulations, `make exhaustive` runs all of their cases at
// full size, and `make prove` runs the slow tests in named parts.
package prove

import (
	"os"
	"testing"
)

// Enabled reports whether the slow tests were requested with PGHAD_PROVE=1.
func Enabled() bool { return os.Getenv("PGHAD_PROVE") != "" }

// Exhaustive reports whether tests must run all of their cases instead of a sample.
// PGHAD_EXHAUSTIVE=1 and PGHAD_PROVE=1 both request this.
func Exhaustive() bool { return Enabled() || os.Getenv("PGHAD_EXHAUSTIVE") != "" }

// Size returns full if [Exhaustive] is true, and otherwise sample.
func Size[T any](sample, full T) T {
	if Exhaustive() {
		return full
	}
	return sample
}

// OnlyExhaustive skips a test that must pass for every change but does not fit the budget of `make
// test`.
func OnlyExhaustive(tb testing.TB) {
	tb.Helper()
	if !Exhaustive() {
		tb.Skip("not in the sample; run it with PGHAD_EXHAUSTIVE=1 or with: make exhaustive")
	}
}

// Only skips the test unless the slow tests were requested. scripts/prove selects tests by
// searching the source for this call, so the call must be in the test function itself and the part
// argument must be a string literal.
func Only(tb testing.TB, part string) {
	tb.Helper()
	if !Enabled() {
		tb.Skipf("slow test; run it with PGHAD_PROVE=1 or with: make prove PART=%s", part)
	}
}

// SkipIfShort skips a test that needs no server but is too slow for `make check`.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip("slow test; run it without -short")
	}
}
