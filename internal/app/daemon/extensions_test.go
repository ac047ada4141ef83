package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/pghad/pghad/ha"
	"github.com/pghad/pghad/internal/decide/rejoin"
)

// TestCustomPolicyCannotOverrideRefusal verifies that a rebuild needs the approval of both policies.
func TestCustomPolicyCannotOverrideRefusal(t *testing.T) {
	t.Parallel()
	refusing := func(reason string) ha.Policy { return ha.Policy{Rebuild: func(rejoin.Plan) string { return reason }} }
	require.Equal(t, "own", Extensions{Policy: refusing("")}.policy(refusing("own")).Rebuild(rejoin.Plan{}))
	require.Equal(t, "custom", Extensions{Policy: refusing("custom")}.policy(refusing("")).Rebuild(rejoin.Plan{}))
	require.Empty(t, Extensions{}.policy(refusing("")).Rebuild(rejoin.Plan{}))
}
