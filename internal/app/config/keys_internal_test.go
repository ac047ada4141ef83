package config

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestKeyProperties verifies that every key has a scope. The golden file makes a change to what
// bundles carry, what nodes compare or what a witness accepts visible in a review.
func TestKeyProperties(t *testing.T) {
	t.Parallel()
	var got strings.Builder
	for _, key := range Keys() {
		require.NotZero(t, key.scope, key.Name)
		require.False(t, key.Secret() && key.scope != local, key.Name)
		scope := map[scope]string{local: " local", bundled: " bundled", compared: " compared"}[key.scope]
		got.WriteString(key.Name + scope + map[witnessUse]string{ignored: " ignored", rejected: " rejected"}[key.witness] + "\n")
	}
	want, err := os.ReadFile("testdata/key-properties.txt")
	require.NoError(t, err)
	require.Equal(t, string(want), got.String())
}
