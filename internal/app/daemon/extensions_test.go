package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
)

// TestCustomPolicyCannotOverrideRefusal verifies that a rebuild needs the approval of both policies.
func TestCustomPolicyCannotOverrideRefusal(t *testing.T) {
	t.Parallel()
	refusing := func(reason string) ha.Policy {
		return ha.Policy{Rebuild: func(ha.RebuildPlan) string { return reason }}
	}
	require.Equal(t, "own", Extensions{Policy: refusing("")}.policy(refusing("own")).Rebuild(ha.RebuildPlan{}))
	require.Equal(t, "custom", Extensions{Policy: refusing("custom")}.policy(refusing("")).Rebuild(ha.RebuildPlan{}))
	require.Empty(t, Extensions{}.policy(refusing("")).Rebuild(ha.RebuildPlan{}))
}
