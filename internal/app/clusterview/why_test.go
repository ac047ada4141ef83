package clusterview_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/inspect"
)

// TestWhyDuringCatchUp verifies that no operator action is suggested while an election is making
// progress. Node b has the most WAL but is not eligible for promotion, and node c is streaming its
// missing WAL from b.
func TestWhyDuringCatchUp(t *testing.T) {
	t.Parallel()
	why := inspect.Explain("service", "orders", reading(t, "testdata/election-catching-up.records.json"))
	require.Contains(t, why.Election.Why, "0/5FFFF00")
	require.NotContains(t, why.Election.Why, "nofailover: false")
}
