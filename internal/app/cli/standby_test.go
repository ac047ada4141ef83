package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/internal/stored"
	"github.com/pghad/pghad/internal/test/testbed"
)

// TestPromoteClusterOutcome runs promote-cluster during the first election of a promoted cluster.
// The command may report success only after the winner's promotion has finished.
func TestPromoteClusterOutcome(t *testing.T) {
	t.Parallel()
	server := testbed.StartEtcd(t)
	for _, tt := range []struct {
		outcome string
		term    stored.Term
		timeout string
		code    int
	}{
		{outcome: "done", term: stored.Term{ID: 9, Primary: "b", Timeline: 5}, timeout: "1m", code: 0},
		// A term with a parent timeline but no switch point is an unfinished promotion.
		{outcome: "unknown", term: stored.Term{ID: 9, Primary: "b", Timeline: 5, Parent: 4}, timeout: "3s", code: 4},
	} {
		t.Run(tt.outcome, func(t *testing.T) {
			t.Parallel()
			s := newFakeCluster(t, server, tt.outcome)
			s.Put(map[string]any{s.keys.History(): stored.History{{ID: 8, Primary: "a", Timeline: 4, Cause: stored.CausePromoted}}})
			s.elect()
			got := s.runAndReact(t.Context(), "election 9", func() { s.HandOverWith(tt.term) },
				"promote-cluster", "--yes", "--timeout", tt.timeout, "-o", "json")
			require.Equal(t, tt.code, got.code, got.err)
			require.Contains(t, got.out, `"outcome": "`+tt.outcome+`"`)
		})
	}
}
